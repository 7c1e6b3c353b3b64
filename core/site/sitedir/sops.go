package sitedir

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// sopsTimeout limits one run of sops, which may wait for a key service or a passphrase.
const sopsTimeout = time.Minute

// sopsAllowlist is the variable that lists the Vault servers to which sops may send the user's token.
const sopsAllowlist = "SOPS_HC_VAULT_ALLOWLIST"

// SOPS decrypts with the program sops, and remembers the results. Plaintext only passes through a pipe.
type SOPS struct {
	ctx     context.Context
	results map[string]sopsResult // by the file's content
}

type sopsResult struct {
	plaintext *ordered.Object
	err       error
}

// NewSOPS returns a SOPS whose runs end with ctx.
func NewSOPS(ctx context.Context) *SOPS { return &SOPS{ctx: ctx, results: map[string]sopsResult{}} }

// sopsFile is a file that SOPS has encrypted.
type sopsFile struct {
	content []byte
	format  string          // yaml or json
	values  *ordered.Object // readable keys with encrypted values
	vaults  []string        // addresses of the Vault servers that it names
}

// sopsSecret returns the value that a !sops node refers to, and records a mistake if there is none. Without
// SiteOptions.SOPS, it only checks the reference and returns the encrypted value.
func (r *siteReader) sopsSecret(n *yamldoc.Node) any {
	value, err := r.resolveSOPS(n.Text())
	if err != nil {
		r.Add(n, "!sops %s: %v", n.Text(), err)
		return ""
	}

	return value
}

func (r *siteReader) resolveSOPS(reference string) (any, error) {
	name, key, hasKey := strings.Cut(reference, "#")
	file, err := r.readSOPSFile(path.Clean(name))
	if err != nil {
		return nil, err
	}

	encrypted := valueAt(file.values, key)
	switch {
	case encrypted == "":
		return nil, fmt.Errorf("the value of %q is empty: set it with sops edit %s", key, name)
	case encrypted == nil || (hasKey && key == ""):
		return nil, fmt.Errorf("the file has no value for %q: correct the key, or add it with sops edit %s", key, name)
	case !isEncrypted(encrypted):
		return nil, errors.New("the value, or a part of it, is not encrypted: encrypt it, or make it a plain setting")
	case r.how.SOPS == nil:
		return encrypted, nil
	}

	result, isKnown := r.how.SOPS.results[string(file.content)]
	if !isKnown {
		result.plaintext, result.err = r.how.SOPS.decrypt(file)
		r.how.SOPS.results[string(file.content)] = result
	}

	if result.err != nil {
		return nil, result.err
	}

	// SOPS passes a value through if the file's rules exempt its key, whatever the value looks like.
	value := valueAt(result.plaintext, key)
	if isEncrypted(value) {
		return nil, errors.New("sops has found nothing to decrypt there: set the value with sops edit")
	}

	return value, nil
}

func (r *siteReader) readSOPSFile(name string) (*sopsFile, error) {
	if file := r.sopsFiles[name]; file != nil {
		return file, nil
	}

	if !filepath.IsLocal(name) {
		return nil, errors.New("the file is outside the site: move it into the site")
	}

	if _, err := r.root.Stat(name); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("the site has no file %s: specify its path from the directory of %s", name, SiteFile)
	}

	content, err := r.includedFile(name, maxDocument)
	if err != nil {
		return nil, err
	}

	// The parser's messages are dropped, because they may quote a file that was never encrypted.
	var mistakes yamldoc.Mistakes
	doc, isMapping := mistakes.Parse(name, content).Value().(*ordered.Object)
	if !isMapping || mistakes.Count() > 0 || !doc.Has("sops") {
		return nil, errors.New("this is not a YAML or JSON file that SOPS has encrypted: see sops encrypt --help")
	}

	file := &sopsFile{content: content, format: "yaml", values: doc}
	if file.vaults, err = checkVaultKeys(content); err != nil {
		return nil, err
	}

	if path.Ext(name) == ".json" {
		file.format = "json"
	}

	doc.RemoveValueForKey("sops")
	r.sopsFiles[name] = file
	r.tree.ignored = slices.DeleteFunc(r.tree.ignored, func(ignored string) bool { return ignored == name })
	return file, nil
}

// valueAt returns the value at a path such as db.password, or nil. A key may contain dots itself, as tls.key does. The
// empty path stands for the whole mapping.
func valueAt(mapping *ordered.Object, keys string) any {
	if keys == "" {
		return mapping
	}

	for _, key := range mapping.Keys() {
		inner, isMapping := mapping.Get(key).(*ordered.Object)
		if rest, ok := strings.CutPrefix(keys, key+"."); ok && isMapping && rest != "" && !mapping.Has(keys) {
			return valueAt(inner, rest)
		}
	}

	return mapping.Get(keys)
}

// isEncrypted reports whether a value has no plaintext, apart from null and "", which SOPS never encrypts.
func isEncrypted(value any) bool {
	switch value := value.(type) {
	case *ordered.Object:
		return !slices.ContainsFunc(value.Keys(), func(key string) bool { return !isEncrypted(value.Get(key)) })
	case []any:
		return !slices.ContainsFunc(value, func(item any) bool { return !isEncrypted(item) })
	case string:
		return value == "" || strings.HasPrefix(value, "ENC[AES256_GCM,")
	}

	return value == nil
}

func (s *SOPS) decrypt(file *sopsFile) (*ordered.Object, error) {
	if len(file.vaults) > 0 {
		if err := s.checkAllowlistSupport(); err != nil {
			return nil, err
		}
	}

	// Standard input ensures that sops reads the same content that was checked.
	out, err := s.run(file, "decrypt", "--input-type", file.format, "--output-type", "json")
	if err != nil {
		return nil, err
	}

	plaintext, err := ordered.DecodeObject(out)
	if err != nil {
		return nil, errors.New("sops did not print a JSON object") // the parser's error may quote a secret
	}

	return plaintext, nil
}

// checkAllowlistSupport returns an error unless the installed sops honors sopsAllowlist.
func (s *SOPS) checkAllowlistSupport() error {
	out, err := s.run(&sopsFile{}, "--version", "--disable-version-check")
	if err != nil {
		return err
	}

	var major, minor int
	_, err = fmt.Sscanf(string(out), "sops %d.%d", &major, &minor)
	if err != nil || slices.Compare([]int{major, minor}, []int{3, 13}) < 0 {
		return errors.New("this version of sops would send your Vault token to any server that the file names: " +
			"install SOPS 3.13 or later")
	}

	return nil
}

// run runs sops, and returns its output. Its errors never quote sops, which may print a value that it can't convert.
func (s *SOPS) run(file *sopsFile, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(s.ctx, sopsTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "sops", args...)
	cmd.Stdin = bytes.NewReader(file.content)
	cmd.WaitDelay = time.Second

	// The file names its own Vault server, so whoever can edit the file could otherwise collect VAULT_TOKEN.
	cmd.Env = append(cmd.Environ(), sopsAllowlist+"="+cmp.Or(os.Getenv(sopsAllowlist), os.Getenv("VAULT_ADDR"), "none"))

	const exitBadValue, exitBadChecksum, exitNoKey = 25, 51, 128
	out, err := cmd.Output()
	switch failed, hasFailed := errors.AsType[*exec.ExitError](err); {
	case errors.Is(err, exec.ErrNotFound):
		return nil, errors.New("sops is not installed on this machine: install SOPS 3.10 or later")
	case ctx.Err() != nil:
		return nil, errors.New("sops did not finish: check that it can reach the file's key service")
	case !hasFailed:
		return out, err
	case bytes.Contains(failed.Stderr, []byte("Allowlist")):
		return nil, fmt.Errorf("the file names a Vault server that you haven't allowed (%s): if you trust it, "+
			"set VAULT_ADDR to it, or add it to %s", model.SomeNames(file.vaults), sopsAllowlist)
	case failed.ExitCode() == exitNoKey:
		return nil, errors.New("none of your keys can decrypt the file: the current user needs access to one of " +
			"the keys in the file's sops section; to review the site without one, run muster plan --no-secrets")
	case failed.ExitCode() == exitBadValue || failed.ExitCode() == exitBadChecksum:
		return nil, errors.New("the file was modified without SOPS: restore it, and change it with sops edit")
	}

	return nil, fmt.Errorf("sops has failed (%w): check that you have SOPS 3.10 or later, and run sops decrypt on the "+
		"file to see why", err)
}
