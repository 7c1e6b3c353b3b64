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
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Unless maxSize is declared, an archive may unpack to maxRatio times its own size, but always to alwaysAllowed bytes
// and never to more than defaultMaxSize.
const (
	defaultMaxSize = 4096 << 20
	alwaysAllowed  = 128 << 20
	maxRatio       = 100
)

func maxSize(a resourcetype.Archive) int64 { return cmp.Or(int64(a.MaxSize)<<20, defaultMaxSize) }

// newHash returns the hash function of a checksum.
func newHash(checksum string) hash.Hash {
	if strings.HasPrefix(checksum, "sha512:") {
		return sha512.New()
	}

	return sha256.New()
}

func checksumOf(h hash.Hash) string { return fmt.Sprintf("sha%d:%x", 8*h.Size(), h.Sum(nil)) }

// identify returns the checksum of the desired archive. That is the declared checksum, or else the hash of the source
// file. It reuses the manifest's checksum if the file is unchanged or was deleted after unpacking. The second result is
// the stamp by which the next call can recognize an unchanged file.
func (c *Type) identify(
	ctx context.Context, a resourcetype.Archive, have *manifest,
) (checksum string, _ stamp, _ error) {
	if a.Checksum != "" {
		// Normalize the checksum to "sha256:..." or "sha512:...". Each hex digit has four bits.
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

	info, err := sys.Stat(f)
	if err != nil || (a.Source == have.Stated.Source && stampOf(info) == have.SourceStamp) {
		return have.Checksum, have.SourceStamp, err
	}

	var stable stamp
	if time.Since(info.Changed) > 2*time.Second { // a younger file can change again without a new time
		stable = stampOf(info)
	}

	sum := newHash(have.Checksum)
	_, err = io.Copy(sum, &limitedReader{ctx, f, maxSize(a)})
	return checksumOf(sum), stable, err
}

// obtain copies or downloads the archive into the store and verifies its checksum, unless the store already has it. In
// the store, no user can change it between its validation and its use.
func (c *Type) obtain(ctx context.Context, s store, a resourcetype.Archive, checksum string) error {
	if _, err := os.Stat(s.path(checksum)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// The store names the file after its checksum, and only once that is verified.
	storeVerified := func(r io.Reader) error {
		sum := newHash(checksum)
		return s.put(io.TeeReader(&limitedReader{ctx, r, maxSize(a)}, sum), func() (string, error) {
			if result := checksumOf(sum); result != checksum {
				return "", fmt.Errorf("its checksum is %s, not %s: find out why, then correct source or checksum", result, checksum)
			}

			return checksum, nil
		})
	}

	if a.Remote() {
		err := c.download(ctx, a, storeVerified)
		if errors.As(err, new(*resource.ExitError)) {
			return resource.DownloadError(err)
		}

		return err
	}

	f, _, err := c.sys.OpenContent(a.Source)
	if err != nil {
		return err
	}
	defer f.Close()
	return storeVerified(f)
}

// download passes the content at the URL a.Source to consume. It uses curl, or wget if curl is not installed. A URL
// that may contain a secret is passed on standard input, because every user can see a program's arguments.
func (c *Type) download(ctx context.Context, a resourcetype.Archive, consume func(io.Reader) error) error {
	u, err := url.Parse(a.Source)
	if err != nil {
		return errors.New("it is not a URL")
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

	// ErrNotExist means that curl is not installed.
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	wget := sys.Command{Argv: []string{"wget", "-q", "-T", "60", "-t", "1", "-O", "-"}, Env: sys.ProxyEnvironment()}
	if u.User == nil && u.RawQuery == "" && !resource.IsSecret(ctx, "source") { // BusyBox's wget has no -i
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

// stream runs a program and passes its standard output to consume. If the program fails, the reader returns that error
// in place of io.EOF, so that consume cannot mistake truncated output for a complete one. The program is stopped when
// consume returns.
func (c *Type) stream(ctx context.Context, command sys.Command, consume func(io.Reader) error) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	// This second pipe carries no data. It is read after the output, and yields the program's error or io.EOF.
	exitReader, exitWriter := io.Pipe()
	command.Output = w

	// The output goes to w, so this limits only what is kept of standard error.
	command.Limit = 1000
	go func() {
		defer w.Close()

		exitWriter.CloseWithError(c.runChecked(ctx, command))
	}()

	return consume(io.MultiReader(r, exitReader))
}

// runChecked runs a program, and returns an error if its exit status is not zero.
func (c *Type) runChecked(ctx context.Context, command sys.Command) error {
	result, err := c.sys.Run(ctx, command)
	if err != nil || result.ExitCode == 0 {
		return err
	}

	return fmt.Errorf("%s %w", command.Argv[0], &resource.ExitError{Code: result.ExitCode, Stderr: result.Stderr})
}
