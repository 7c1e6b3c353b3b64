package repos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
)

const repoSuffix = ".repo"

// sections implements dialect.cut for the package managers whose files are in INI format.
type sections struct{}

func (sections) cut(text, id string) (before, entry, after string) {
	return pkgmgr.CutSection(text, safeName(id))
}

// renderRepo returns a repository's section of a .repo file, with the settings that dnf and zypper share. notes are
// comment lines to include. Signatures are checked unless the source is marked as trusted.
func renderRepo(id string, s aptsource.Source, notes string) string {
	signed := 1
	if s.Option(aptsource.Trusted) == "yes" {
		signed = 0
	}

	text := fmt.Sprintf("[%s]\n%s\n%sname=%[1]s\nenabled=1\n", safeName(id), fileHeader, notes)

	// The option Mirrors names the key for the URL, which is "mirrorlist" or "metalink".
	text += fmt.Sprintf("%s=%s\ngpgcheck=%d\n", cmp.Or(s.Option(aptsource.Mirrors), "baseurl"), s.URL, signed)
	if priority := s.Option(aptsource.Priority); priority != "" {
		text += "priority=" + priority + "\n"
	}

	var keys []string
	for key := range strings.SplitSeq(s.Option(aptsource.SignedBy), ",") {
		if path.IsAbs(key) {
			key = "file://" + key
		}

		keys = append(keys, key)
	}

	if keys[0] != "" {
		text += "gpgkey=" + strings.Join(keys, " ") + "\n"
	}

	return text
}

// dnf is the dialect of dnf and yum, which import keys by themselves.
type dnf struct {
	sections
	sys     System
	program string
}

func (dnf) file(id string) string { return "/etc/yum.repos.d/" + safeName(id) + repoSuffix }

func (dnf) options() []string {
	return []string{aptsource.Mirrors, aptsource.Priority, aptsource.SignedBy, aptsource.Trusted}
}

func (dnf) render(id string, s aptsource.Source, notes string) string {
	return renderRepo(id, s, notes)
}

var dnfUnsignedIndex = regexp.MustCompile(`repomd\.xml\.asc|signature is not available`)

// try implements dialect. It verifies the index if that is signed. Many repositories sign only their packages, which
// dnf verifies when it installs them.
func (d dnf) try(ctx context.Context, _, entry, dir string) error {
	fetch := func(settings string) error {
		if err := d.sys.WriteFile(dir+"/trial.repo", []byte(entry+"skip_if_unavailable=0\n"+settings), readable); err != nil {
			return err
		}

		_, err := pkgmgr.Query(ctx, d.sys, d.program, "-y", "--setopt=reposdir="+dir, "--setopt=cachedir="+dir, "makecache")
		return err
	}

	if s := parseEntry(entry); s.Option(aptsource.SignedBy) != "" && s.Option(aptsource.Trusted) == "" {
		if err := fetch("repo_gpgcheck=1\n"); err == nil || !dnfUnsignedIndex.MatchString(err.Error()) {
			return err
		}
	}

	return fetch("")
}

type zypper struct {
	sections
	sys System
}

func (zypper) file(id string) string { return "/etc/zypp/repos.d/" + safeName(id) + repoSuffix }

func (zypper) options() []string {
	return []string{aptsource.Priority, aptsource.SignedBy, aptsource.Trusted}
}

func (zypper) render(id string, s aptsource.Source, notes string) string {
	return renderRepo(id, s, notes) + "autorefresh=1\n"
}

// try implements dialect. It uses a separate cache, because zypper deletes the indexes of repositories that it does not
// see. Afterwards it deletes the cached index of the repository's earlier location, so that the next command fetches
// the new one.
func (z zypper) try(ctx context.Context, id, entry, dir string) error {
	if err := z.sys.WriteFile(dir+"/trial.repo", []byte(entry), readable); err != nil {
		return err
	}

	_, err := pkgmgr.Query(ctx, z.sys, "zypper", "--non-interactive", "--reposd-dir",
		dir, "--cache-dir", dir+"/cache", "refresh")
	if err != nil {
		return err
	}

	return errors.Join(os.RemoveAll("/var/cache/zypp/raw/"+safeName(id)),
		os.RemoveAll("/var/cache/zypp/solv/"+safeName(id)))
}

type pacman struct {
	sections
	sys System
}

// pacmanSigned requires signed packages, and verifies the index only if it is signed. Arch Linux does not sign its own
// indexes.
const pacmanSigned = "Required DatabaseOptional TrustedOnly"

func (pacman) file(string) string { return pkgmgr.PacmanConf }
func (pacman) options() []string  { return []string{aptsource.SignedBy, aptsource.Trusted} }

func (pacman) render(id string, s aptsource.Source, notes string) string {
	level := pacmanSigned
	if s.Option(aptsource.Trusted) == "yes" {
		level = "Never"
	}

	return fmt.Sprintf("[%s]\n%s\n%sSigLevel = %s\nServer = %s\n", safeName(id), fileHeader, notes, level, s.URL)
}

// try fetches the index twice. The first time uses a scratch database, because an index with a bad signature in the
// real one would make every command fail. The second time uses the real database, because a missing index would do the
// same.
func (p pacman) try(ctx context.Context, _, entry, dir string) error {
	text, err := pkgmgr.ReadFile(p.sys, pkgmgr.PacmanConf)
	if err != nil {
		return err
	}

	_, options, _ := pkgmgr.CutSection(text, "options")
	conf := dir + "/pacman.conf"

	// pacman 7 downloads as another user.
	err = errors.Join(p.sys.Chmod(dir, 0o755), p.sys.WriteFile(conf, []byte(options+"\n"+entry), readable))
	if err != nil {
		return err
	}

	// Without --noconfirm, it imports no key from a key server.
	if _, err := pkgmgr.Query(ctx, p.sys, "pacman", "--config", conf, "--dbpath", dir, "-Sy"); err != nil {
		return err
	}

	_, err = pkgmgr.Change(ctx, p.sys, "pacman", "--config", conf, "-Syy")
	return err
}

// apk is the dialect of Alpine, whose file has one URL on each line. Comments before and after the line give the
// repository its name.
type apk struct{ sys System }

func (apk) file(string) string { return "/etc/apk/repositories" }
func (apk) options() []string  { return []string{aptsource.SignedBy} }

func apkMarks(id string) (begin, end string) {
	return fileHeader + " Begin of " + safeName(id) + "\n", "# End of " + safeName(id) + "\n"
}

func (apk) cut(text, id string) (before, entry, after string) {
	begin, end := apkMarks(id)
	before, rest, found := strings.Cut(text, begin)
	if !found {
		return text, "", ""
	}

	if inner, after, closed := strings.Cut(rest, end); closed {
		return before, begin + inner + end, after
	}

	return before, begin, rest
}

func (apk) render(id string, s aptsource.Source, notes string) string {
	begin, end := apkMarks(id)
	return begin + notes + s.URL + "\n" + end
}

func (a apk) try(ctx context.Context, _, entry, dir string) error {
	list := dir + "/repositories"
	if err := a.sys.WriteFile(list, []byte(entry), readable); err != nil {
		return err
	}

	_, err := pkgmgr.Change(ctx, a.sys, "apk", "--wait=600", "--repositories-file", list, "update")
	return err
}
