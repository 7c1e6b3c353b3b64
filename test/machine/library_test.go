//go:build lab

package machine

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/osrelease"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/library"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// trial is a file of testdata/library: what an application of the library must do on a guest. Its scripts run there
// with sh -e and can use the functions in prelude.sh. Those that check something are repeated until they succeed.
type trial struct {
	OptIn       bool           `yaml:"optIn"`    // the test runs only with MUSTER_LONG
	StandIns    []guest.System `yaml:"standIns"` // on which it runs in addition to Debian 12 and 13
	Packages    []string       // of Debian, which the guest can install
	Debian13    []string       // additional packages for Debian 13
	Conflicting []string       // further packages, which cannot be installed together with those
	Prepare     string         // runs before the installation
	Settings    yaml.Node      // of the host, before the installation
	Answers     string         // checks the installed application
	Steps       []trialStep
	Uninstalled string // checks what is left
	Cleanup     string // removes what would disturb the next trial on the same machine
}

// trialStep changes the machine or settings. $SSHKEY in a setting stands for the guest's /root/key.pub.
type trialStep struct {
	Run   string // runs first
	Drift string // damages the machine; the drift must be reported, and is then corrected
	// Set lists host settings to apply in order. $CERTIFICATE and $KEY stand for the certificate for localhost and its
	// key, from /root/certificate.pem.
	Set   yaml.Node
	Unset string // a host setting to delete
	Fails string // the last setting must fail with this text
	Check string // default: the last check, or Answers
}

// Each application is installed, answers, stays as it is in a second run, takes its steps, and is uninstalled.
func TestLibraryApplicationOnAGuest(t *testing.T) {
	t.Parallel()
	for _, name := range library.Names() {
		c := readTrial(t, name)
		for _, system := range append([]guest.System{guest.HostRelease, guest.Debian13}, c.StandIns...) {
			t.Run(name+"/"+cmp.Or(string(system), "debian12"), func(t *testing.T) {
				if c.OptIn {
					testenv.RequireLong(t)
				}

				r := startOn(t, system)
				r.offerFor(c)
				r.try(name, c)
			})
		}
	}
}

func TestLibraryRefusesAPostgreSQLVersionThatLacksTheData(t *testing.T) {
	r := start(t)
	r.offer("postgresql")
	r.createFromLibrary("postgresql")
	r.muster("app", "install", "postgresql", host)
	version := r.sh("ls /etc/postgresql")

	const refusal = "PostgreSQL 99 would start without them"
	r.contains(r.musterFails("setting", "set", "postgresql_version=99", "--host", host), refusal)
	r.contains(r.musterFails("host", "reapply", host), refusal)
	r.sh("pg_isready")

	r.muster("setting", "set", "postgresql_version="+version, "--host", host)
	r.changesNothing()
}

// scripts/try-library runs this test. It takes the packages from the machine's own sources.
func TestLibraryApplicationOnThisMachine(t *testing.T) {
	if os.Getenv("MUSTER_THROWAWAY") != "yes" {
		t.Skip("opt-in: run scripts/try-library on a machine that you will throw away")
	}

	release := osrelease.Read("")
	family := systems.Family(release.IDs()...)
	for _, name := range library.Names() {
		t.Run(name, func(t *testing.T) {
			app, _ := library.Get(name) // the name is from the library
			doc, err := app.Document()
			if err != nil {
				t.Fatal(err)
			}

			// Other members and versions of a family are worth a try.
			isOfFamily := func(c model.Compatibility) bool { return systems.Family(c.Type) == family }
			if !slices.ContainsFunc(doc.Compatibility, isOfFamily) {
				t.Skipf("%s is not made for the family %s", name, family)
			}

			r := startHere(t)
			r.muster("setting", "set", model.AcceptedSystemsKey, release["ID"], "--host", host)
			r.try(name, readTrial(t, name))
		})
	}
}

// startHere returns a rig whose guest is the machine that runs the test.
func startHere(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, bin: testenv.Programs(t), dir: t.TempDir(), guest: guest.ThisMachine()}
	var err error
	r.site, err = site.StartChecked(t, site.Config{Bin: r.bin, Dir: t.TempDir(), Nodes: 1})
	r.must(err)
	t.Cleanup(func() {
		_ = r.site.Stop()
		r.sh("systemctl disable --now muster-agent; rm -rf /var/lib/muster-agent")
	})

	r.muster("org", "create", r.site.Org)
	r.muster("env", "create", r.site.Env)

	// The host would otherwise be named after the machine.
	r.muster("host", "create", host)
	token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--host", host).Output()
	r.must(err)
	r.startAgent(r.local("token", string(token)))
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	return r
}

// The script gets through the trials that leave the most behind, one after the other on one machine.
func TestLibraryTrialsRunOnAThrowawayMachine(t *testing.T) {
	t.Parallel()
	r := &rig{t: t, bin: testenv.Programs(t), guest: guest.Boot(t, guest.Options{System: guest.Ubuntu})}
	names := []string{"base", "firewall", "haproxy", "ssh-hardening"}
	var all trial
	for _, name := range names {
		c := readTrial(t, name)
		all.Packages = append(all.Packages, c.Packages...)
		all.Conflicting = append(all.Conflicting, c.Conflicting...)
	}

	r.offerFor(all)
	self, err := os.Executable()
	r.must(err)
	r.guest.Put(t, self, "/muster/bin/trials", 0o755)
	r.guest.Put(t, r.bin+"/muster", "/muster/bin/muster", 0o755)
	r.guest.Put(t, r.bin+"/muster-agent", "/muster/bin/muster-agent", 0o755)
	r.guest.Put(t, "../../scripts/try-library", "/muster/scripts/try-library", 0o755)
	for _, dir := range []string{"library/applications", "test/machine/testdata/library"} {
		r.must(os.CopyFS(filepath.Join(r.guest.Root, "muster", dir), os.DirFS("../../"+dir)))
	}

	out := r.sh("/muster/scripts/try-library --yes " + strings.Join(names, " "))
	for _, name := range names {
		r.contains(out, "--- PASS: TestLibraryApplicationOnThisMachine/"+name)
	}
}

// prelude starts each script of a trial.
const prelude = ". /root/prelude.sh\n"

// try runs the trial of an application on the rig's host.
func (r *rig) try(name string, c trial) {
	r.t.Helper()
	r.prepare(name, c)
	r.t.Cleanup(func() { r.sh(c.Cleanup) })
	r.setAll(c.Settings, "")
	r.muster("app", "install", name, host)
	r.passes(prelude + c.Answers)
	r.changesNothing()

	check := c.Answers
	for _, s := range c.Steps {
		check = cmp.Or(s.Check, check)
		r.take(s)
		r.passes(prelude + check)
	}

	r.changesNothing()
	r.muster("app", "uninstall", name, host)
	r.passes(prelude + c.Uninstalled)
}

// prepare runs the preparation of a trial, and creates its application.
func (r *rig) prepare(name string, c trial) {
	r.t.Helper()
	r.guest.Put(r.t, "testdata/library/prelude.sh", "/root/prelude.sh", 0o644)
	r.sh(prelude + c.Prepare)
	r.createFromLibrary(name)
}

// createFromLibrary creates an application from its files, so that an edit can be tried without building the server.
func (r *rig) createFromLibrary(name string) {
	r.t.Helper()
	file, err := filepath.Abs("../../library/applications/" + name + "/application.yaml")
	r.must(err)
	r.muster("app", "create", "-f", file)
}

// offerFor makes the packages of a trial available in the guest.
func (r *rig) offerFor(c trial) {
	r.t.Helper()
	if r.guest.System != guest.HostRelease {
		c.Packages = slices.Concat(c.Packages, c.Debian13)
	}

	r.offerSets(c.Packages, c.Conflicting)
	if r.guest.System != guest.EL {
		return
	}

	out, err := exec.Command("testdata/library/el-packages.sh", r.guest.Root).CombinedOutput()
	if err != nil {
		r.t.Fatalf("build the packages of the stand-in: %v\n%s", err, out)
	}
}

func readTrial(t *testing.T, name string) (c trial) {
	t.Helper()
	f, err := os.Open("testdata/library/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}

	defer f.Close()

	d := yaml.NewDecoder(f)
	d.KnownFields(true)
	if err := d.Decode(&c); err != nil {
		t.Fatal(err)
	}

	drifts := false
	sets := false
	for _, s := range c.Steps {
		drifts = drifts || s.Drift != ""
		sets = sets || (!s.Set.IsZero() && s.Fails == "")
	}

	if !drifts || !sets || c.Answers == "" || c.Uninstalled == "" {
		t.Fatal("a trial needs answers, a step with drift, a step with set, and uninstalled")
	}

	return c
}

// offer makes packages of Debian the only ones that the guest can install.
func (r *rig) offer(packages ...string) {
	r.t.Helper()
	r.offerSets(packages)
}

// offerSets is offer for sets of packages that conflict with each other.
func (r *rig) offerSets(sets ...[]string) {
	r.t.Helper()
	repo := guest.NewRepo(r.t)
	repo.System = r.guest.System
	for _, packages := range sets {
		if len(packages) > 0 {
			repo.Fetch(r.t, packages...)
		}
	}

	repo.Use(r.t, r.guest)

	// Syncing files and compiling Python's would take most of the time.
	r.sh("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test; dpkg-divert --no-rename /usr/bin/py3compile; " +
		"ln -sf true /usr/bin/py3compile; apt-get -q update")
}

func (r *rig) take(s trialStep) {
	r.t.Helper()
	r.sh(prelude + s.Run)
	if s.Drift != "" {
		r.sh(prelude + s.Drift)
		r.waitMuster([]string{"drift", "show", host}, "drifted")

		// Commands that need a stopped service can report their drift before the service does.
		if strings.HasPrefix(s.Drift, "systemctl stop ") {
			r.waitMuster([]string{"drift", "show", host, "-o", "json"}, "/services/")
		}

		r.muster("drift", "reapply", host)
		r.waitDrift(0)
	}

	if s.Unset != "" {
		r.muster("setting", "delete", s.Unset, "--host", host, "--yes")
	}

	r.setAll(s.Set, s.Fails)
}

// setAll sets the settings of a mapping on the host, one after the other. Unless fails is empty, the last must fail
// with that text.
func (r *rig) setAll(settings yaml.Node, fails string) {
	r.t.Helper()
	for i := 0; i < len(settings.Content); i += 2 {
		text, err := yaml.Marshal(settings.Content[i+1])
		r.must(err)
		decoded, err := yamldoc.Decode(text)
		r.must(err)
		encoded, err := json.Marshal(decoded)
		r.must(err)
		value := string(encoded)
		if strings.Contains(value, "$CERTIFICATE") || strings.Contains(value, "$KEY") {
			value = r.certificate().Replace(value)
		}

		if strings.Contains(value, "$SSHKEY") {
			value = strings.ReplaceAll(value, "$SSHKEY", strings.TrimSpace(r.sh("cat /root/key.pub")))
		}

		args := []string{"setting", "set", settings.Content[i].Value, "--host", host, "--", value}
		if _, ok := decoded.(string); ok {
			r.must(json.Unmarshal([]byte(value), &args[len(args)-1]))
		}

		if fails != "" && i+2 == len(settings.Content) {
			// The command prints only the first and the last line of the error.
			r.contains(r.musterFails(args...)+r.muster("host", "show", host), fails)
		} else {
			r.muster(args...)
		}
	}
}

// certificate gives the guest /root/certificate.pem, and returns what puts it and its key into JSON.
func (r *rig) certificate() *strings.Replacer {
	r.t.Helper()
	cert := filepath.Join(r.dir, "certificate.pem")
	key := filepath.Join(r.dir, "key.pem")
	if _, err := os.Stat(cert); err != nil {
		r.must(exec.Command("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt",
			"ec_paramgen_curve:P-256", "-subj", "/CN=localhost",
			"-addext", "subjectAltName=DNS:localhost", "-out", cert, "-keyout", key).Run())
		r.guest.Put(r.t, cert, "/root/certificate.pem", 0o644)
	}

	escaped := func(file string) string {
		text, err := os.ReadFile(file)
		r.must(err)
		return strings.ReplaceAll(string(text), "\n", `\n`)
	}

	return strings.NewReplacer("$CERTIFICATE", escaped(cert), "$KEY", escaped(key))
}

// passes is waitSh for what should already be true, or will be in a moment. It gives up sooner.
func (r *rig) passes(script string) {
	r.t.Helper()
	end := time.Now().Add(limit / 4)
	var failure error
	r.wait(script, func() error {
		_, failure = r.guest.Run("sh", "-exc", script)
		if time.Now().After(end) {
			return nil
		}

		return failure
	})

	r.must(failure)
}

// changesNothing applies everything again, and checks that no task changes the machine and that the host is in sync.
func (r *rig) changesNothing() {
	r.t.Helper()
	r.muster("host", "reapply", host)
	var changes []struct {
		Tasks []struct {
			Description string
			Changed     bool
		}
	}

	r.must(json.Unmarshal([]byte(r.muster("rollout", "list", "--host", host, "-o", "json")), &changes))
	for _, task := range changes[len(changes)-1].Tasks {
		if task.Changed {
			r.t.Errorf("a second run changed the machine: %s", task.Description)
		}
	}

	r.waitMuster([]string{"drift", "show", host}, "in-sync")
}
