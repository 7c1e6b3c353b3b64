package formats

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/testenv"
)

func TestRecordedNodeAndAgentContinue(t *testing.T) {
	t.Parallel()
	forEachRelease(t, func(t *testing.T, release string) {
		dir := t.TempDir()
		must(t, Unpack(filepath.Join(release, InstallationFile), dir))
		checkInstallation(t, start(t, dir, "the recorded data directory"))
	})
}

func TestRecordedBackupIsRestored(t *testing.T) {
	t.Parallel()
	forEachRelease(t, func(t *testing.T, release string) {
		dir := t.TempDir()
		must(t, Unpack(filepath.Join(release, InstallationFile), dir))
		must(t, os.RemoveAll(filepath.Join(dir, "n1")))

		i := start(t, dir, "an empty directory")
		restore := i.Command(t.Context(),
			"backup restore "+BackupFile+" --key-file "+KeysFile+" --passphrase-file "+PassphraseFile+" --yes")
		restore.Env = append(restore.Env, "MUSTER_PASSWORD_FILE="+i.AdminPasswordFile())
		if _, err := Output(restore); err != nil {
			t.Fatalf("the format of backups or exported keys has changed: %v", err)
		}

		checkInstallation(t, i)
	})
}

func start(t *testing.T, dir, description string) *Installation {
	t.Helper()
	i, err := Start(t.Context(), testenv.Programs(t), dir)
	if err != nil {
		t.Fatalf("a node can't start with %s: %v", description, err)
	}

	t.Cleanup(func() { _ = i.Stop() })
	return i
}

// checkInstallation starts the recorded host, and checks that the upgrade has changed nothing on it.
func checkInstallation(t *testing.T, i *Installation) {
	ctx := t.Context()
	expect := func(problem string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", problem, err)
		}
	}

	before := hostState(t, i)
	expect("the agent can't continue with its recorded state directory", i.StartHost(ctx, Host))

	plan := i.Command(ctx, "plan site --detailed-exitcode")
	plan.Env = append(plan.Env, "MUSTER_USER=", "MUSTER_PASSWORD_FILE=", "MUSTER_API_KEY_FILE="+APIKeyFile)
	_, err := Output(plan)
	expect("the recorded API key, sealed secret or site no longer means the same", err)

	// A plan compares only the inputs. This renders everything again.
	_, err = i.Run(ctx, "host reapply "+Host+" --yes")
	expect("the recorded host can't be rendered", err)
	after := hostState(t, i)
	for path := range after {
		if before[path] != after[path] {
			t.Errorf("the rendering of %s has changed, so an upgrade would change hosts", path)
		}
	}

	for path := range before {
		if after[path] == "" {
			t.Errorf("%s is no longer rendered, so an upgrade would remove it from hosts", path)
		}
	}

	// The agent must still watch its files, and the node must still have the secret.
	secrets := filepath.Join(i.Root(Host), "etc/shop/secrets")
	must(t, os.WriteFile(secrets, nil, 0o600))
	expect("the recorded host reports no drift", i.WaitFor(ctx, "secrets", "drift list "+Host))
	_, err = i.Run(ctx, "apply site --yes")
	expect("the recorded site can't be applied", err)
	if content := string(readFile(t, secrets)); !strings.Contains(content, "key="+Secret+"\n") {
		t.Errorf("the recorded secret is lost: the host has %q", content)
	}
}

// Tokens expire, so this test can only parse the recorded one instead of enrolling a host with it.
func TestRecordedTokenIsRead(t *testing.T) {
	t.Parallel()
	forEachRelease(t, func(t *testing.T, release string) {
		dir := t.TempDir()
		must(t, Unpack(filepath.Join(release, InstallationFile), dir))
		text := strings.TrimSpace(string(readFile(t, dir, TokenFile)))
		if token, err := wire.ParseEnrollToken(text); err != nil || token.String() != text {
			t.Errorf("the format of enrollment tokens has changed: %v", err)
		}
	})
}

// hostState returns the modes and digests of the host's files, and of the records of its simulated resources.
func hostState(t *testing.T, i *Installation) map[string]string {
	t.Helper()
	state := map[string]string{}
	host := os.DirFS(filepath.Join(i.Dir, Host))
	must(t, fs.WalkDir(host, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !isManaged(path) {
			return err
		}

		info, err := entry.Info()
		must(t, err)
		state[path] = fmt.Sprintf("%v %x", info.Mode(), sha256.Sum256(readFile(t, i.Dir, Host, path)))
		return nil
	}))

	return state
}

// isManaged reports whether a path in a host's directory is one of the host's files, or the record of a simulated
// resource type.
func isManaged(path string) bool {
	resourceType := strings.TrimSuffix(strings.TrimPrefix(path, "state/"), ".json")
	return strings.HasPrefix(path, "root/") || resourcetype.NewWant(resourceType) != nil
}
