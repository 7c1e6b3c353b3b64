package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// contexts is the file with the stored logins.
type contexts struct {
	Current  string           `yaml:"current"`
	Contexts map[string]login `yaml:"contexts"`
}

// login is a session at a server. Organization is the default for commands. There is no default environment,
// because it would silently change the level of settings and permissions.
type login struct {
	Server       string `yaml:"server"`
	User         string `yaml:"user"`
	Token        string `yaml:"token"`
	Organization string `yaml:"organization,omitempty"`
}

// root returns the root of the login's API, or "" for the zero login.
func (l login) root() string {
	if l.Server == "" {
		return ""
	}

	return rootOf(l.Server)
}

// contextsFile returns the path of the file (XDG base directories); "" if it is unknown.
func contextsFile(env func(string) string) string {
	dir := env("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) {
		if env("HOME") == "" {
			return ""
		}

		dir = filepath.Join(env("HOME"), ".config")
	}

	return filepath.Join(dir, "muster", "contexts.yaml")
}

// readContexts reads the file; a missing file is empty.
func readContexts(env func(string) string) (contexts, error) {
	path := contextsFile(env)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}

	c, wrong := decodeContexts(b)
	if err = errors.Join(err, wrong); err != nil {
		return c, usageError(fmt.Errorf("%s cannot be read: correct or remove it: %w", path, err))
	}

	return c, nil
}

func decodeContexts(b []byte) (c contexts, err error) {
	err = yaml.Unmarshal(b, &c)
	if c.Contexts == nil {
		c.Contexts = map[string]login{}
	}

	return c, err
}

// updateContexts changes the file. It holds a lock on the file, so that concurrent updates are not lost.
func updateContexts(env func(string) string, change func(all *contexts) error) error {
	path := contextsFile(env)
	if path == "" {
		return usagef("cannot store the login, because there is no configuration directory: set HOME or XDG_CONFIG_HOME")
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}

	lock, err := atomicfile.Lock(path)
	if err != nil {
		return err
	}

	defer lock.Close() //nolint:errcheck // it has no content

	all, err := readContexts(env)
	if err != nil {
		return err
	}

	if err := change(&all); err != nil {
		return err
	}

	return writeFile(path, func(f *os.File) error { return yaml.NewEncoder(f).Encode(all) })
}

// remove deletes a login.
func (c *contexts) remove(name string) {
	delete(c.Contexts, name)
	if c.Current == name {
		c.Current = ""
	}
}

// loginAt returns the login in --context or the current one, if it is for this API. root may be "" for any API.
func (s *session) loginAt(root string) (login, error) {
	all, err := readContexts(s.env)
	if err != nil {
		return login{}, err
	}

	name := all.Current
	if s.text("context") != "" {
		if name, err = all.named(s.text("context")); err != nil {
			return login{}, err
		}
	}

	if at := all.Contexts[name]; root == "" || root == at.root() {
		return at, nil
	}

	return login{}, nil
}

// defaultsLogin returns the login whose organization is the default. It is empty if flags or
// variables have other credentials or another server.
func (s *session) defaultsLogin() login {
	if !s.usesLogin() {
		return login{}
	}

	for _, root := range s.nodes() {
		if at, err := s.loginAt(root); err == nil && at.Server != "" { // connect reports an error
			return at
		}
	}

	return login{}
}
