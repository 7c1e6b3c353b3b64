package archives

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/collection"
)

// Unless maxSize is stated, the members of an archive have at most maxRatio times its size, within these bounds.
const (
	defaultMaxSize = 4096 << 20
	alwaysAllowed  = 128 << 20
	maxRatio       = 100
)

func maxSize(a collection.Archive) int64 { return cmp.Or(int64(a.MaxSize)<<20, defaultMaxSize) }

// newHash returns the hash function of a checksum.
func newHash(checksum string) hash.Hash {
	if strings.HasPrefix(checksum, "sha512:") {
		return sha512.New()
	}

	return sha256.New()
}

func checksumOf(h hash.Hash) string { return fmt.Sprintf("sha%d:%x", 8*h.Size(), h.Sum(nil)) }

// identify returns the checksum of the wanted archive: the stated one, or that of the file. A file may be deleted once
// it is unpacked.
func (c *Collection) identify(
	ctx context.Context, a collection.Archive, have *manifest,
) (checksum string, _ stamp, _ error) {
	if a.Checksum != "" {
		digits := strings.ToLower(a.Checksum[strings.Index(a.Checksum, ":")+1:])
		return fmt.Sprintf("sha%d:%s", 4*len(digits), digits), stamp{}, nil
	}

	f, _, err := c.sys.OpenContent(a.Source)
	if errors.Is(err, fs.ErrNotExist) && a.Source == have.Stated.Source {
		return have.Checksum, stamp{}, nil
	} else if err != nil {
		return "", stamp{}, fmt.Errorf("source: %w", err)
	}
	defer f.Close()

	i, err := sys.Stat(f)
	if err != nil || (a.Source == have.Stated.Source && stampOf(i) == have.SourceStamp) {
		return have.Checksum, have.SourceStamp, err
	}

	var stable stamp
	if time.Since(i.Changed) > 2*time.Second { // a younger file can change again without a new time
		stable = stampOf(i)
	}

	sum := newHash(have.Checksum)
	_, err = io.Copy(sum, &bounded{ctx, f, maxSize(a)})
	return checksumOf(sum), stable, err
}

// obtain puts the archive into the store, where no user can change it between its validation and its use.
func (c *Collection) obtain(ctx context.Context, s store, a collection.Archive, checksum string) error {
	if _, err := os.Stat(s.path(checksum)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	keep := func(r io.Reader) error {
		sum := newHash(checksum)
		return s.put(io.TeeReader(&bounded{ctx, r, maxSize(a)}, sum), func() (string, error) {
			if result := checksumOf(sum); result != checksum {
				return "", fmt.Errorf("its checksum is %s, not %s: find out why, then correct source or checksum", result, checksum)
			}

			return checksum, nil
		})
	}

	if a.Remote() {
		return c.download(ctx, a, keep)
	}

	f, _, err := c.sys.OpenContent(a.Source)
	if err != nil {
		return err
	}
	defer f.Close()
	return keep(f)
}

// download uses curl, or else wget. Both get a URL with credentials, a query or a secret by standard input.
func (c *Collection) download(ctx context.Context, a collection.Archive, consume func(io.Reader) error) error {
	u, err := url.Parse(a.Source)
	if err != nil {
		return errors.New("it is no URL")
	}

	if a.Username+a.Password != "" {
		u.User = url.UserPassword(a.Username, a.Password)
	}

	err = c.stream(ctx, sys.Command{
		Argv: []string{
			"curl", "--disable", "--fail", "--silent", "--show-error", "--location", "--globoff", "--proto", "=http,https",
			"--connect-timeout", "30", "--speed-time", "60", "--config", "-",
		},
		Stdin: fmt.Appendf(nil, "url = %q\n", u),
		Env:   sys.ProxyEnvironment(),
	}, consume)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	wget := sys.Command{Argv: []string{"wget", "-q", "-T", "60", "-t", "1", "-O", "-"}, Env: sys.ProxyEnvironment()}
	if u.User == nil && u.RawQuery == "" && !resource.IsSecret(ctx, "source") { // that of BusyBox has no -i
		wget.Argv = append(wget.Argv, u.String())
	} else {
		wget.Argv = append(wget.Argv, "-i", "-")
		wget.Stdin = []byte(u.String())
	}

	if err = c.stream(ctx, wget, consume); errors.Is(err, fs.ErrNotExist) {
		return errors.New("neither curl nor wget is installed: add the package curl to the application")
	}

	return err
}

// stream passes the output of a program to consume. If the program fails, reading its output does.
func (c *Collection) stream(ctx context.Context, command sys.Command, consume func(io.Reader) error) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	end, ended := io.Pipe()
	command.Output = w
	command.Limit = 1000
	go func() {
		defer w.Close()

		result, err := c.sys.Run(ctx, command)
		if err == nil && result.ExitCode != 0 {
			err = fmt.Errorf("%s %w", command.Argv[0], &resource.ExitError{Code: result.ExitCode, Stderr: result.Stderr})
		}

		ended.CloseWithError(err)
	}()

	return consume(io.MultiReader(r, end))
}
