//go:build lab

package company

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
)

// The checkouts at the office.
const (
	siteDir = "/root/company"
	shopDir = "/root/shop"
)

// The exit statuses of muster. docs/reference/outcomes.md explains the last two.
const (
	succeeded = 0
	failed    = 3
	blocked   = 4
)

// withKey makes the rest of a script use the pull timer's API key instead of the administrator's login.
const withKey = "export MUSTER_SERVER=https://muster.example.com MUSTER_API_KEY_FILE=/etc/muster/pull/company.key " +
	"XDG_CONFIG_HOME=/root/pipeline; "

// pullOverride makes the unit log to a file, and end each run with a line that has the commit and the exit status.
const pullOverride = `[Service]
StandardOutput=append:/var/log/pull.log
ExecStopPost=sh -c 'echo "== $$(git -C checkout rev-parse HEAD) $$EXIT_STATUS"'
`

// result is the outcome of an apply or a promotion.
type result struct {
	status int
	output string
}

// isRefused reports whether the command has changed nothing, because its input was invalid or unsafe.
func (r result) isRefused() bool {
	return r.status != succeeded && r.status != failed && r.status != blocked
}

// rolloutClock measures how long a command has been following a rollout.
type rolloutClock struct{ start time.Time }

// read takes the command's output so far, and returns the time since that first named a rollout, or else 0.
func (clock *rolloutClock) read(output string) time.Duration {
	if !strings.Contains(output, "\nRollout ") {
		return 0
	}

	if clock.start.IsZero() {
		clock.start = time.Now()
	}

	return time.Since(clock.start)
}

// preparePipeline follows docs/guides/pull-from-git.md. It leaves the example in a checkout, with the lab's names and
// addresses, but doesn't push it.
func (c *company) preparePipeline() {
	c.sh("git init -q --bare -b main company.git; git init -q --bare -b main shop.git")
	c.office.Put(c.t, filepath.Join(testenv.Conda(c.t, "sops"), "sops"), "/usr/local/bin/sops", 0o755)
	c.office.sh(`apt-get install -qy --no-install-recommends git openssh-client
		git config --global user.name developer
		git config --global user.email developer@example.com
		git config --global push.default current
		ssh-keygen -qt ed25519 -N '' -f /root/.ssh/id_ed25519
		install -d -o muster-pull -m 700 ~muster-pull ~muster-pull/.ssh
		runuser -u muster-pull -- ssh-keygen -qt ed25519 -N '' -f ~muster-pull/.ssh/id_ed25519
		muster api-key create pull --group users | awk '$1 == "TOKEN" {print $2}' >/root/api-key
		install -m 600 /root/api-key /etc/muster/pull/company.key`)
	c.office.write("/etc/muster/pull/company.conf",
		"URL=https://git.example.com/company.git\nBRANCH=main\nMUSTER_SERVER=https://muster.example.com\n")
	c.office.write("/etc/systemd/system/muster-pull@company.service.d/test.conf", pullOverride)

	// A year has to pass in an hour.
	c.office.write("/etc/systemd/system/muster-pull@company.timer.d/test.conf", "[Timer]\nOnUnitInactiveSec=6s\n")

	for dir, source := range map[string]string{siteDir: "../../examples/company", shopDir: "testdata/shop"} {
		c.must(os.CopyFS(filepath.Join(c.office.Root, dir), os.DirFS(source)))
		c.office.sh(fmt.Sprintf("cd %s; git init -q -b main; git remote add origin https://git.example.com/%s.git",
			dir, filepath.Base(dir)))
	}

	c.edit("muster.yaml", "10.0.0.0/24", strings.TrimSuffix(c.network.Address, "254")+"0/24")
	c.edit("muster.yaml", "  acme_email:", "  acme_server: "+c.ca.Directory+"\n  acme_email:")

	// This step is from the example's README.
	c.inSite(`printf 'shop_password: %s\nrestic_password: %s\n' $(openssl rand -hex 16) $(openssl rand -hex 16) \
			>secrets/prod.yaml
		sops encrypt --in-place --age "$(cat ~/.ssh/id_ed25519.pub),$(cat ~muster-pull/.ssh/id_ed25519.pub)" \
			secrets/prod.yaml`)
}

// inSite runs a script in the site's checkout.
func (c *company) inSite(script string) string {
	c.t.Helper()
	return c.office.sh("cd " + siteDir + "; " + script)
}

// edit replaces the first occurrence of a string in a file of the site.
func (c *company) edit(file, old, replacement string) {
	c.t.Helper()
	path := filepath.Join(siteDir, file)
	content := c.office.read(path)
	if !strings.Contains(content, old) {
		c.t.Fatalf("%s lacks %q", file, old)
	}

	c.office.write(path, strings.Replace(content, old, replacement, 1))
}

// lookUp returns what the first group of a pattern matches in a file of the site, or "" if the file is missing.
func (c *company) lookUp(file, pattern string) string {
	match := regexp.MustCompile(pattern).FindStringSubmatch(c.office.read(filepath.Join(siteDir, file)))
	if match == nil {
		return ""
	}

	return match[1]
}

// push commits and pushes everything in the site's checkout.
func (c *company) push(message string) {
	c.t.Helper()
	c.logf("$ git push: %s", message)
	c.inSite("git add -A; git commit -q --allow-empty -m " + strconv.Quote(message) + "; git push -q")
}

// pull waits until the timer has tried the pushed commit. If that has succeeded, it checks Staging.
func (c *company) pull() result {
	c.t.Helper()
	commit := c.inSite("git rev-parse HEAD")
	ending := regexp.MustCompile(`(?m)^== (\w*) (\w+)\n`)

	var r result
	var progress rolloutClock
	c.wait("the timer to try "+commit, func() error {
		unread := c.office.read("/var/log/pull.log")[c.pullOffset:]
		c.tend(progress.read(unread))
		match := ending.FindStringSubmatchIndex(unread)
		if match == nil {
			return fmt.Errorf("it has printed:\n%s", unread)
		}

		c.pullOffset += match[1]
		if unread[match[2]:match[3]] != commit {
			return errors.New("it has applied an earlier commit")
		}

		var err error
		r.output = unread[:match[0]]
		r.status, err = strconv.Atoi(unread[match[4]:match[5]])
		return err
	})

	if r.status == succeeded && strings.Contains(r.output, "has not reached all hosts yet") {
		r.status = blocked
	}

	c.logf("The timer's apply exited with status %d:\n%s", r.status, r.output)
	if !r.isRefused() {
		c.applied = c.declared()
	}

	if r.status == succeeded {
		c.checkChange(staging, c.applied)
	}

	return r
}

// promote promotes to Prod with the timer's key, as a pipeline would. If that has succeeded, it checks Prod.
func (c *company) promote() result {
	c.t.Helper()
	r := c.run(withKey + "muster promote Prod --yes")
	if r.status == succeeded {
		c.checkChange(prod, c.applied)
	}

	return r
}

// run runs a command in the site's checkout, and tends the machines in the meantime.
func (c *company) run(script string) result {
	c.t.Helper()
	outputFile := c.office.sh("mktemp -p /root")
	cmd := c.office.Command("sh", "-ec", "exec >"+outputFile+" 2>&1; cd "+siteDir+"; "+script)
	c.must(cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	var progress rolloutClock
	c.wait(script, func() error {
		output := c.office.read(outputFile)
		c.tend(progress.read(output))
		if len(exited) == 0 {
			return fmt.Errorf("it is still running, and has printed:\n%s", output)
		}

		return nil
	})

	r := result{status: cmd.ProcessState.ExitCode(), output: c.office.read(outputFile)}
	c.logf("$ %s\n%sexit status %d", strings.TrimPrefix(script, withKey), r.output, r.status)
	return r
}

// expect fails the test unless a command has exited with a status, and has printed all parts.
func (c *company) expect(r result, status int, parts ...string) {
	c.t.Helper()
	if r.status != status {
		c.t.Fatalf("the command has exited with status %d, want %d", r.status, status)
	}

	for _, part := range parts {
		if !strings.Contains(r.output, part) {
			c.t.Fatalf("the command has not printed %q", part)
		}
	}
}

func (c *company) expectRefusal(r result) {
	c.t.Helper()
	if !r.isRefused() {
		c.t.Fatalf("the command has exited with status %d, want a refusal", r.status)
	}
}

// deliver pushes the checkout, and takes it through Staging to Prod. Both steps must succeed at the first attempt,
// except that they wait for a host that is off.
func (c *company) deliver(message string) {
	c.t.Helper()
	c.push(message)
	c.expectProgress(c.pull())
	c.expectProgress(c.promote())
}

// expectProgress fails the test unless a command has succeeded, or waits only for a host that is off.
func (c *company) expectProgress(r result) {
	c.t.Helper()
	for _, h := range c.hosts {
		if h.isOff && r.status == blocked {
			c.expect(r, blocked, h.name)
			return
		}
	}

	c.expect(r, succeeded)
}

// revert reverts the last commit, and delivers that.
func (c *company) revert() {
	c.t.Helper()
	c.inSite("git revert --no-commit HEAD")
	c.deliver("Revert the last commit")
}

// persist repeats an apply or a promotion until it succeeds, after the cause of its failure is gone. r is the result of
// the first attempt.
func (c *company) persist(r result, repeat func() result) {
	c.t.Helper()
	const attempts = 3
	for range attempts {
		if r.status == succeeded {
			return
		}

		c.waitUntilHostsAreOnline()
		r = repeat()
	}

	c.expect(r, succeeded)
}

// pullAgain asks the timer to repair Staging, as its message says after a failure.
func (c *company) pullAgain() result {
	c.t.Helper()
	c.intervene("push an empty commit")
	c.push("Try again")
	return c.pull()
}

func (c *company) promoteAgain() result {
	c.t.Helper()
	c.intervene("repeat the promotion")
	return c.promote()
}
