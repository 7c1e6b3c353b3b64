package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
)

// credentialHelper answers git from the environment, so that the password appears in no argument and no file.
const credentialHelper = `!f() { printf 'username=%s\npassword=%s\n' ` +
	`"$MUSTER_GIT_USERNAME" "$MUSTER_GIT_PASSWORD"; }; f`

func (ch *change) isLocal() bool {
	return strings.HasPrefix(strings.TrimPrefix(ch.want.URL, "file://"), "/")
}

// connect lets subsequent git commands use the network, by setting the allowed protocols, the proxies and the
// credentials in ch. An SSH key and known hosts go into temporary files, which disconnect deletes.
func (ch *change) connect() (disconnect func(), err error) {
	// Git runs as the directory's owner. Unless that owner is declared, it could be any user who created the directory
	// first, for example in /var/tmp.
	if ch.as != nil && ch.want.Owner == "" && ch.want.Password+ch.want.Key != "" {
		return nil, fmt.Errorf("it belongs to %s, who could read the credentials: declare the owner", ch.owner.Name)
	}

	protocols := "https:http:ssh:git"
	if ch.isLocal() { // submodules of a remote repository must not read this machine
		protocols += ":file"
	}

	proxies := sys.ProxyEnvironment()

	// ch.as is set if git runs as another user than the agent. That user must not see the proxies' credentials.
	if ch.as != nil {
		proxies = sys.PublicProxyEnvironment()
	}

	ch.env = slices.Concat(proxies, []string{
		"GIT_ALLOW_PROTOCOL=" + protocols, "GIT_HTTP_LOW_SPEED_LIMIT=1", "GIT_HTTP_LOW_SPEED_TIME=120",
	})
	if u, err := url.Parse(ch.want.URL); err == nil && ch.want.Password != "" {
		// The empty helper turns off those that would store the password. Submodules on other servers do not get it.
		ch.options = []string{
			"-c",
			"credential.helper=",
			"-c",
			fmt.Sprintf("credential.%s://%s.helper=%s", u.Scheme, u.Host, credentialHelper),
		}

		ch.env = append(ch.env, "MUSTER_GIT_USERNAME="+cmp.Or(ch.want.Username, "git"),
			"MUSTER_GIT_PASSWORD="+ch.want.Password)
	}

	ssh := "ssh -o BatchMode=yes -o ConnectTimeout=30 -o ServerAliveInterval=30"
	keyDir := ""
	if ch.want.Key != "" {
		ssh += ` -o IdentitiesOnly=yes -i "$MUSTER_GIT_SSH/key"`
	}

	if ch.want.KnownHosts != "" {
		ssh += ` -o StrictHostKeyChecking=yes -o GlobalKnownHostsFile=/dev/null -o UserKnownHostsFile="$MUSTER_GIT_SSH/hosts"`
	}

	if ch.want.Key+ch.want.KnownHosts != "" {
		keyDir, err = ch.writeKeys()
	}

	ch.env = append(ch.env, "GIT_SSH_COMMAND="+ssh, "MUSTER_GIT_SSH="+keyDir)

	// keyDir is empty if no files were written, and RemoveAll then does nothing.
	return func() { _ = os.RemoveAll(keyDir) }, err
}

// writeKeys writes the files for ssh to a new directory, in memory if possible. Only the owner can read them.
func (ch *change) writeKeys() (string, error) {
	dir, err := os.MkdirTemp("/dev/shm", "muster-git-")
	if err != nil {
		if dir, err = os.MkdirTemp("", "muster-git-"); err != nil {
			return "", err
		}
	}

	for name, text := range map[string]string{"key": ch.want.Key, "hosts": ch.want.KnownHosts} {
		file := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(file, []byte(text+"\n"), 0o400), os.Chown(file, ch.owner.UID, -1))
	}

	if err = errors.Join(err, os.Chmod(dir, 0o711)); err != nil {
		return "", errors.Join(err, os.RemoveAll(dir))
	}

	return dir, nil
}

// remote runs a subcommand with the URL and names of references.
func (ch *change) remote(ctx context.Context, command []string, refs ...string) (string, error) {
	var options []string
	if i, err := ch.sys.Lstat(filepath.Clean(strings.TrimPrefix(ch.want.URL, "file://"))); ch.isLocal() &&
		err == nil && i.UID == 0 && ch.as != nil {
		options = []string{"--upload-pack=git -c 'safe.directory=*' upload-pack"} // git distrusts even root's repositories
	}

	return ch.git(ctx, slices.Concat(command, options, []string{"--", ch.want.URL}, refs)...)
}

// fetch downloads the declared revision and returns the position to check out. The revision is looked up as a branch,
// then as a tag, then as a commit id, and an empty one means the remote's default branch. Unless force is set, it is an
// error if the local branch has commits that a checkout would discard.
func (ch *change) fetch(ctx context.Context) (to position, err error) {
	to.URL = ch.want.URL
	revision := ch.want.Revision
	refs, err := ch.remote(ctx, []string{"ls-remote", "--symref"}, cmp.Or(revision, "HEAD"))
	if err != nil {
		return to, err
	}

	command := []string{"fetch", "--quiet", "--no-recurse-submodules", "--update-shallow"}

	// Limit the depth only for a new clone or one that is already shallow (.git/shallow exists), so that a full clone
	// keeps its history.
	if ch.want.Depth > 0 && (ch.Commit == "" || ch.hasMarker("shallow")) {
		command = append(command, fmt.Sprint("--depth=", ch.want.Depth))
	}

	// For HEAD, the output starts with "ref: refs/heads/NAME", which names the default branch.
	switch head, symbolic := strings.CutPrefix(refs, "ref: refs/heads/"); {
	case revision == "" && symbolic:
		to.Branch, _, _ = strings.Cut(head, "\t")
	case revision == "":
		return to, errors.New("the repository has no default branch: specify a revision")
	case strings.Contains(refs+"\n", "\trefs/heads/"+revision+"\n"):
		to.Branch = revision
	case strings.Contains(refs+"\n", "\trefs/tags/"+revision+"\n"):
		revision = "refs/tags/" + revision
		_, err = ch.remote(ctx, command, "+"+revision+":"+revision)
	case commitID().MatchString(revision):
		err = ch.fetchCommit(ctx, command)
	default:
		return to, fmt.Errorf("the repository has no branch or tag %s", revision)
	}

	if err != nil {
		return to, err
	}

	// The switch has fetched a tag or commit already. A branch is fetched here.
	if to.Branch != "" {
		revision = "refs/remotes/origin/" + to.Branch
		if err := ch.checkBranch(ctx, to.Branch); err != nil {
			return to, err
		}

		if _, err := ch.remote(ctx, command, "+refs/heads/"+to.Branch+":"+revision); err != nil {
			return to, err
		}
	}

	to.Commit, err = ch.commitOf(ctx, revision)
	if err != nil {
		return to, err
	}

	if to.Commit == "" {
		return to, fmt.Errorf("the repository has no commit %s", revision)
	}

	return to, nil
}

// checkBranch returns an error if resetting a branch would discard commits.
func (ch *change) checkBranch(ctx context.Context, branch string) error {
	ahead, err := ch.hasLocalCommits(ctx, "refs/heads/"+branch)
	if ahead && !ch.want.Force {
		return fmt.Errorf(`the branch %s has local commits: push them, or set "force": true to discard them`, branch)
	}

	return err
}

// fetchCommit asks for the commit itself. It fetches everything if the id is abbreviated, or the server refuses.
func (ch *change) fetchCommit(ctx context.Context, command []string) error {
	if _, err := ch.remote(ctx, command, ch.want.Revision); err == nil {
		return nil
	}

	command = []string{"fetch", "--quiet", "--no-recurse-submodules", "--tags"}
	if ch.hasMarker("shallow") {
		command = append(command, "--unshallow")
	}

	_, err := ch.remote(ctx, command, "+refs/heads/*:refs/remotes/origin/*")
	return err
}
