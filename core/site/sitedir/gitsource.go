package sitedir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// The keys with which a site takes an application from Git.
const (
	keyGit    = "git"
	keyCommit = "commit"
	keyPath   = "path"
)

const (
	// applicationFile describes the application in a directory.
	applicationFile = "application.yaml"
	// fetchTimeout limits all runs of git for one application.
	fetchTimeout = 5 * time.Minute
)

// gitShape returns the shape of an application that comes from Git.
func gitShape() *yamldoc.Shape {
	s := &yamldoc.Shape{Kind: "object", Fields: map[string]*yamldoc.Shape{}}
	s.Set(keyGit, &yamldoc.Shape{Kind: "string", Doc: "URL of the Git repository that has the application."})
	s.Set(keyCommit, &yamldoc.Shape{Kind: "string", Unquoted: true, Doc: "Full hash of the commit in that repository."})
	s.Set(keyPath, &yamldoc.Shape{
		Kind: "string",
		Doc:  "The directory with application.yaml, or the application's YAML file. The default is the repository's root.",
	})
	s.Set(site.KeyRenamedFrom, &yamldoc.Shape{Kind: "string"})
	return s
}

// gitSource is an application at one commit of a Git repository.
type gitSource struct{ url, commit, path string }

// String returns the value of model.Application.FetchedFrom.
func (s gitSource) String() string {
	if s.path == "." {
		return s.url + "@" + s.commit
	}

	return s.url + "//" + s.path + "@" + s.commit
}

// validate checks the fields, so that git can't take any of them for an option or a command. Its errors never quote the
// URL, which may contain a password.
func (s gitSource) validate() error {
	if err := checkGitURL(s.url); err != nil {
		return err
	}

	if !regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`).MatchString(s.commit) {
		return errors.New("commit: specify the full hash, because a branch, a tag or a short hash can change: " +
			"run git rev-parse to find it")
	}

	if !fs.ValidPath(s.path) || strings.ContainsAny(s.path, "\x00\r\n\\") {
		return errors.New("path: specify a path within the repository, such as applications/shop")
	}

	return nil
}

func checkGitURL(text string) error {
	// SSH's short form, USER@HOST:PATH.
	if regexp.MustCompile(`^\w[\w.-]*@\w[\w.-]*:[\w/~][\w./~+-]*$`).MatchString(text) {
		return nil
	}

	address, err := url.Parse(text)
	scheme, _, _ := strings.Cut(text, "://")
	isKnown := err == nil && slices.Contains(gitProtocols(), scheme) && address.Scheme == scheme
	if !isKnown || strings.HasPrefix(address.Host, "-") || strings.HasPrefix(address.User.Username(), "-") {
		return errors.New("git: specify a URL such as https://git.example.org/apps.git or git@git.example.org:apps.git")
	}

	// An HTTP user name is often a token.
	_, hasPassword := address.User.Password()
	if hasPassword || (address.User != nil && address.Scheme != "ssh") || strings.ContainsAny(text, "?#") {
		return errors.New("git: everyone who can see the application sees its URL, so it cannot have credentials or " +
			"a query: use a Git credential helper or an SSH key")
	}

	return nil
}

// gitProtocols returns the transports that git may use. Others, such as ext, can run commands.
func gitProtocols() []string { return []string{"https", "http", "ssh", "git", "file"} }

// fetchApplications replaces the applications that name a Git repository with their descriptions from there.
func (r *siteReader) fetchApplications(top *yamldoc.Node) {
	apps := top.Get("applications")
	if apps == nil {
		return
	}

	for _, name := range apps.Keys {
		// An application can also have a list of resources under this key.
		n := apps.Fields[name]
		if n.Get(keyGit).Text() == "" || r.origins[n].isBroken {
			continue
		}

		before := r.Count()
		r.Check(n, gitShape(), "applications."+name)
		if r.Count() == before {
			fetched, err := r.fetchApplication(n)
			if err != nil {
				r.Add(n, "applications.%s: %v", name, err)
			} else {
				apps.Fields[name] = fetched
			}
		}

		r.markBroken(apps.Fields[name], before)
	}
}

// fetchApplication returns the description of the application that n names.
func (r *siteReader) fetchApplication(n *yamldoc.Node) (*yamldoc.Node, error) {
	source := gitSource{n.Get(keyGit).Text(), n.Get(keyCommit).Text(), path.Clean(n.Get(keyPath).Text())}
	if err := source.validate(); err != nil {
		return nil, err
	}

	dir, err := source.cached(r.how.CacheDir, !r.guard.mayLogIn(source.url))
	if err != nil {
		return nil, err
	}

	// Each application has a root of its own, so its templates can come neither from the site nor from another repository.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}

	r.fetched = append(r.fetched, root)
	from := origin{dir: source.shortCommit(), sourceDir: source.shortCommit(), root: root, sources: map[string]bool{}}
	defer r.enter(from)()
	app, err := r.document(path.Join(from.dir, applicationFile))
	if err != nil {
		return nil, err
	}

	if app.Kind != "object" {
		return nil, fmt.Errorf("%s does not describe an application", source)
	}

	// The repository's authors must not read the secrets of whoever applies the site, or take over another application.
	r.refuseTags(app)
	for _, key := range []string{"name", site.KeyRenamedFrom} {
		app.Remove(key)
	}

	if old := n.Get(site.KeyRenamedFrom); old != nil {
		app.Set(site.KeyRenamedFrom, old)
	}

	app.Set("fetchedFrom", n.NewScalar(source.String()))
	r.origins[app] = from
	return app, nil
}

func (r *siteReader) refuseTags(n *yamldoc.Node) {
	if n.Tag != "" {
		r.Add(n, "an application from Git cannot use %.40s: declare a parameter, and set it in the site", n.Tag)
	}

	for _, item := range n.Items {
		r.refuseTags(item)
	}

	for _, key := range n.Keys {
		r.refuseTags(n.Fields[key])
	}
}

// enter makes the reader read the files of an application from Git instead of the site's, until leave is called. It
// does nothing for any other origin.
func (r *siteReader) enter(from origin) (leave func()) {
	if from.root == nil {
		return func() {}
	}

	site := r.reader
	ignored := r.tree.ignored
	r.root = from.root
	r.dir = from.root.Name()
	r.sources = from.sources
	r.isCommit = true
	return func() {
		r.root = site.root
		r.dir = site.dir
		r.sources = site.sources
		r.isCommit = site.isCommit
		r.tree.ignored = ignored // a repository may have tests and other files
	}
}

func (s gitSource) shortCommit() string { return s.commit[:12] }

// cached returns a directory whose subdirectory shortCommit has the application's files. It fetches them only if the
// cache lacks them. See SiteOptions.CacheDir.
func (s gitSource) cached(cache string, isAnonymous bool) (string, error) {
	if cache == "" {
		var err error
		if cache, err = os.UserCacheDir(); err != nil {
			return "", fmt.Errorf("there is no directory to cache the application in: %w", err)
		}
	}

	cache = filepath.Join(cache, "muster", "git")
	digest := sha256.Sum256([]byte(s.url + "\x00" + s.commit + "\x00" + s.path))
	dir := filepath.Join(cache, fmt.Sprintf("%x", digest[:16]))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	if err := os.MkdirAll(cache, 0o700); err != nil {
		return "", err
	}

	work, err := os.MkdirTemp(cache, "fetch-")
	if err != nil {
		return "", err
	}

	defer os.RemoveAll(work)

	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout)
	defer cancel()

	repository := bareRepository{repository{gitDir: "repository", dir: work, isAnonymous: isAnonymous}}
	if err := repository.fetch(ctx, s); err != nil {
		if isAnonymous {
			err = fmt.Errorf("%w; this command uses your access only for the servers of the checkout's remotes: "+
				"if you trust the URL, add it with git remote add", err)
		}

		return "", fmt.Errorf("cannot fetch commit %s from %s: %w", s.shortCommit(), s.url, err)
	}

	files := filepath.Join(work, "files")
	if err := repository.extract(ctx, s, filepath.Join(files, s.shortCommit())); err != nil {
		return "", fmt.Errorf("%s: %w", s, err)
	}

	// The rename makes the entry appear completely or not at all. It fails if another process was faster.
	err = os.Rename(files, dir)
	if _, statErr := os.Stat(dir); statErr == nil {
		return dir, nil
	}

	return "", err
}

// bareRepository is a temporary Git repository. Nothing is ever checked out from it, so no hook,
// filter or submodule can take effect.
type bareRepository struct{ repository }

// run runs git with some input, and returns its output.
func (b bareRepository) run(ctx context.Context, input string, args ...string) ([]byte, error) {
	protocols := gitProtocols()
	if b.isAnonymous {
		protocols = []string{"https", "http", "git"} // SSH would log in as the user, and file would read this machine
	}

	b.variables = []string{"GIT_TERMINAL_PROMPT=0", "GIT_ALLOW_PROTOCOL=" + strings.Join(protocols, ":")}
	options := []string{
		"--literal-pathspecs", "--no-replace-objects", "-c", "fetch.fsckObjects=true", "-c", "maintenance.auto=false",
	}

	return b.repository.run(ctx, input, append(options, args...)...)
}

// fetch creates the repository, and gets a commit.
func (b bareRepository) fetch(ctx context.Context, s gitSource) error {
	create := []string{"init", "--quiet", "--bare", "--template="}
	if len(s.commit) == 2*sha256.Size {
		create = append(create, "--object-format=sha256")
	}

	if _, err := b.run(ctx, "", create...); err != nil {
		return err
	}

	fetch := []string{"fetch", "--quiet", "--no-tags", "--no-recurse-submodules"}
	if _, err := b.run(ctx, "", append(fetch, "--depth=1", "--", s.url, s.commit)...); err != nil {
		// Some servers send only what a branch or a tag leads to.
		everything := append(fetch, "--", s.url, "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*")
		if _, err := b.run(ctx, "", everything...); err != nil {
			return err
		}
	}

	if kind, err := b.run(ctx, "", "cat-file", "-t", s.commit); err != nil || string(kind) != "commit\n" {
		return errors.New("the repository has no such commit: check the hash, and push the commit")
	}

	return nil
}

// gitFile is a file in a commit.
type gitFile struct {
	name   string // relative to the application's directory
	object string
	mode   fs.FileMode
	size   int
}

// extract writes the files of an application to a new directory.
func (b bareRepository) extract(ctx context.Context, s gitSource, dir string) error {
	listing, err := b.run(ctx, "", "ls-tree", "-r", "-l", "-z", "--full-tree", s.commit, "--", s.path)
	if err != nil {
		return err
	}

	files, err := parseListing(string(listing), s.path)
	if err != nil {
		return err
	}

	var objects strings.Builder
	for _, file := range files {
		objects.WriteString(file.object + "\n")
	}

	contents, err := b.run(ctx, objects.String(), "cat-file", "--batch")
	if err != nil {
		return err
	}

	// Each content follows a line that describes it, and ends with a newline.
	for _, file := range files {
		_, contents, _ = bytes.Cut(contents, []byte("\n"))
		if len(contents) <= file.size {
			return fmt.Errorf("git did not return the content of %q", file.name)
		}

		if err := file.write(dir, contents[:file.size]); err != nil {
			return err
		}

		contents = contents[file.size+1:]
	}

	return nil
}

func (f gitFile) write(dir string, content []byte) error {
	name := filepath.Join(dir, filepath.FromSlash(f.name))
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}

	if err := os.WriteFile(name, content, f.mode); err != nil {
		return err
	}

	// The modes in a tree reach the hosts, so they must not depend on the user's umask.
	for parent := path.Dir(f.name); parent != "."; parent = path.Dir(parent) {
		if err := os.Chmod(filepath.Join(dir, filepath.FromSlash(parent)), 0o755); err != nil {
			return err
		}
	}

	return os.Chmod(name, f.mode)
}

// parseListing returns the files in the output of git ls-tree for the application at a path. If the path names a file,
// that file becomes applicationFile.
func parseListing(listing, at string) (files []gitFile, err error) {
	total := 0
	for entry := range strings.SplitSeq(strings.TrimSuffix(listing, "\x00"), "\x00") {
		description, name, _ := strings.Cut(entry, "\t")
		fields := strings.Fields(description) // mode, type, object, size
		if len(fields) != 4 {
			continue
		}

		file := gitFile{name: strings.TrimPrefix(name, at+"/"), object: fields[2]}
		if name == at {
			file.name = applicationFile
		}

		file.mode = map[string]fs.FileMode{"100644": 0o644, "100755": 0o755}[fields[0]]
		file.size, err = strconv.Atoi(fields[3])
		if file.mode == 0 || err != nil || file.size < 0 || !filepath.IsLocal(file.name) {
			return nil, fmt.Errorf("%q must be a plain file, not a symbolic link or a submodule", name)
		}

		total += min(file.size, maxBytes+1)
		if total > maxBytes || len(files) == maxEntries {
			return nil, fmt.Errorf("the application has more than %d files or %d bytes", maxEntries, maxBytes)
		}

		files = append(files, file)
	}

	if !slices.ContainsFunc(files, func(file gitFile) bool { return file.name == applicationFile }) {
		return nil, fmt.Errorf("there is no application: set path to a directory with %s, or to a YAML file", applicationFile)
	}

	return files, nil
}
