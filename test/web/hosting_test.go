//go:build lab

package web

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/mailserver"
	"github.com/muster-hq/muster/test/lab/production"
	"github.com/muster-hq/muster/test/site"
)

const (
	customerEmail = "carla@example.org"
	greetingFile  = "/etc/muster-example/greeting"
)

// hostedCluster is three nodes behind HAProxy that let anyone register, with a real mail server.
type hostedCluster struct {
	*production.Cluster
	t        *testing.T
	mail     *mailserver.Server
	operator *Server
}

func startHostedCluster(t *testing.T) hostedCluster {
	bin := lab.Bin(t)
	balancer := production.StartBalancer(t, production.HAProxy)
	mail := mailserver.New(t, balancer.Network)
	mail.Start()

	dist := t.TempDir()
	must(t, site.Pack(t.Context(), repository, "1.0.0", dist, filepath.Join(bin, "muster-agent")))
	cluster := production.Start(t, balancer, production.Config{
		Args:   append(mail.NodeArgs(), "--open-registration", "--user-organizations", "1", "--agent-packages", dist+"/agent"),
		Prefix: func(int) []string { return []string{"env", "SSL_CERT_FILE=" + mail.CertificateFile()} },
	})

	return hostedCluster{cluster, t, mail, NewLabFor(t, balancer).Behind(t, cluster)}
}

// bootFirewalledGuest boots a machine that can connect to nothing but the load balancer's port 443.
func (c hostedCluster) bootFirewalledGuest(name string) *guest.Guest {
	machine := guest.Boot(c.t, guest.Options{Network: c.Network, Hostname: name, Packages: []string{"curl", "openssl", "sudo"}})
	machine.MustRun(c.t, "nft", fmt.Sprintf(`table inet firewall {
		chain output { type filter hook output priority 0; policy drop; oif lo accept; ip daddr %s tcp dport 443 accept; }
		chain input { type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; }
	}`, c.Host.Address))
	return machine
}

// linkTo waits for the customer's email with a link to a page, and returns the link's path.
func (c hostedCluster) linkTo(page string) string {
	prefix := c.URL + page + "#token="
	text := c.mail.WaitForMessage(customerEmail, prefix).Text
	return page + "#token=" + regexp.MustCompile(regexp.QuoteMeta(prefix) + `(\w+)`).FindStringSubmatch(text)[1]
}

// muster runs the command line in dir, as the second customer unless args has other credentials.
func (c hostedCluster) muster(dir string, args ...string) (string, error) {
	cmd := c.Command(append([]string{"muster"}, args...)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("muster %s: %w\n%s", strings.Join(args, " "), err, out)
	}

	return string(out), err
}

// neighborSite is the second customer's site. Its argument is the number of a release.
const neighborSite = `site: neighbor
environments:
  Prod: {}
applications:
  motd:
    files:
      - path: /etc/release
        content: release %d
roles:
  all:
    hosts: env:Prod
    applications: [motd]
`

// startNeighbor lets a second customer release changes to a machine of their own, one after another. Between releases,
// that customer looks for traces of the first. The returned function stops them.
func (c hostedCluster) startNeighbor() (stop func()) {
	c.LogIn(c.t)
	dir := c.t.TempDir()
	release := func(number int) error {
		if err := os.WriteFile(filepath.Join(dir, "muster.yaml"), fmt.Appendf(nil, neighborSite, number), 0o644); err != nil {
			return err
		}

		_, err := c.muster(dir, "apply", "--yes")
		return err
	}

	must(c.t, release(0))
	token, err := c.muster(dir, "token", "create", "--env", "Prod")
	must(c.t, err)
	machine := c.bootFirewalledGuest("neighbor1")
	machine.MustRun(c.t, "bash", "-c", regexp.MustCompile(`.*muster-enroll-1.*`).FindString(token))

	ctx, cancel := context.WithCancel(c.t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for number := 1; ctx.Err() == nil && !c.t.Failed(); number++ {
			if err := release(number); err != nil {
				c.t.Error(err)
			}

			if got, _ := machine.Run("cat", "/etc/release"); got != fmt.Sprint("release ", number) {
				c.t.Errorf("after release %d, the second customer's machine has %q", number, got)
			}

			c.lookForFirstCustomer(dir)
		}
	}()

	stop = func() {
		cancel()
		<-stopped
	}
	c.t.Cleanup(stop)
	return stop
}

func (c hostedCluster) lookForFirstCustomer(dir string) {
	for _, list := range []string{"org", "host", "app", "audit"} {
		out, err := c.muster(dir, list, "list")
		if err != nil || regexp.MustCompile(`carla|bakery|oven1`).MatchString(out) {
			c.t.Errorf("the second customer's %s list: %v\n%s", list, err, out)
		}
	}

	if out, _ := c.muster(c.t.TempDir(), "host", "list", "--org", "bakery"); !strings.Contains(out, "no organization") {
		c.t.Errorf("the second customer asks for the first one's hosts: %s", out)
	}
}

func TestCustomerSignsUpWorksAndIsDeleted(t *testing.T) {
	t.Parallel()
	c := startHostedCluster(t)
	stopNeighbor := c.startNeighbor()
	machine := c.bootFirewalledGuest("oven1")

	customer := c.signUp()
	installLine := c.addFirstHost(customer, machine)
	c.resetPassword(customer)

	operator := c.operator.Open("/organizations?q=bakery")
	c.suspendAndExport(operator, customer)
	c.appoint(operator)

	const machineState = "cat " + greetingFile + "; stat -c %y /etc/muster-example/*"
	before := machine.MustRun(t, "sh", "-c", machineState)
	operator.Click("Actions for bakery")
	operator.Click("Delete")
	operator.Fill("css:dialog input", "bakery")
	operator.See("its machines keep running")
	inspect(operator, "organization-deletion")
	submit(operator)
	operator.Gone("Invoice 7")
	stopNeighbor()

	c.expectNothingInherited(machine, installLine)
	if after := machine.MustRun(t, "sh", "-c", machineState); after != before {
		t.Errorf("the deletion has changed the machine from\n%s\nto\n%s", before, after)
	}
}

// signUp registers, confirms and signs in, and names an organization.
func (c hostedCluster) signUp() *Page {
	p := c.operator.Browser()
	p.Allow("401", "403", "404")
	p.Go("/")
	p.See("Forgot your password?")
	inspect(p, "hosted-sign-in")
	p.Click("Create an account")
	p.Fill("User name", "carla")
	p.Fill("Email address", customerEmail)
	p.Fill("Password", "the first password")
	p.Click("Create account")
	p.See("Open the link in your email")

	p.Go(c.linkTo("/confirm"))
	p.See("Confirm only if you have registered")
	p.Wait(`location.hash === ""`)
	inspect(p, "confirmation-link")
	p.Click("Confirm")
	p.See("Your account is ready")
	inspect(p, "first-sign-in")
	p.Fill("Password", "the first password")
	p.Press(kb.Enter)

	p.Fill("Name", "bakery")
	inspect(p, "first-organization")
	p.Click("Create organization")
	return p
}

// addFirstHost follows the guide until an application is installed, and returns the line that installed the agent.
func (c hostedCluster) addFirstHost(p *Page, machine *guest.Guest) (installLine string) {
	p.Click("Create command")
	p.See("Waiting for an agent")
	installLine = p.Eval(`document.querySelector(".guide .command code").innerText`)
	machine.MustRun(c.t, "bash", "-c", installLine)

	p.See("oven1 is connected")
	p.Click("Create example")
	p.Click("Install example")
	p.See("example is installed")
	if got := machine.MustRun(c.t, "cat", greetingFile); !strings.HasPrefix(got, "Hello from oven1.") {
		c.t.Errorf("the machine has %q", got)
	}

	return installLine
}

// resetPassword resets the password in another browser, which ends the first browser's session.
func (c hostedCluster) resetPassword(signedIn *Page) {
	p := c.operator.Browser()
	p.Allow("404")
	p.Go("/")
	p.Click("Forgot your password?")
	p.Fill("User name or email address", customerEmail)
	inspect(p, "forgotten-password")
	p.Click("Send link")
	p.See("Check your email")

	link := c.linkTo("/reset-password")
	choose := func(password, repeated, result string) {
		p.Fill("New password", password)
		p.Fill("Repeat the password", repeated)
		p.Click("Set password")
		p.See(result)
	}

	p.Go(link)
	choose("the second password", "the second passwort", "The passwords differ")
	inspect(p, "new-password")
	choose("the second password", "the second password", "Your password has changed")
	c.mail.WaitForMessage(customerEmail, "was reset")

	p.Go("/")
	p.Go(link)
	choose("the third password", "the third password", "This link was used")

	signedIn.Go("/")
	signedIn.Fill("User name", "carla")
	signedIn.Fill("Password", "the second password")
	signedIn.Press(kb.Enter)
	signedIn.See("oven1 is connected")
}

// suspendAndExport suspends the organization, whose administrator then runs the export that the page suggests.
func (c hostedCluster) suspendAndExport(operator, customer *Page) {
	operator.Click("Actions for bakery")
	operator.Click("Suspend")
	operator.Fill("Reason", "Invoice 7 is overdue")
	submit(operator)

	customer.See("bakery is suspended", "Invoice 7 is overdue", "muster export")
	inspect(customer, "suspended-export")

	dir := c.t.TempDir()
	must(c.t, os.WriteFile(filepath.Join(dir, "password"), []byte("the second password"), 0o600))
	line := strings.Fields(customer.Eval(`document.querySelector("main .command code").innerText`))
	_, err := c.muster(dir, append(line[1:], "--server", c.URL, "--user", "carla", "--password-file", "password")...)
	must(c.t, err)

	exported, err := os.ReadFile(filepath.Join(dir, "DIR", "muster.yaml"))
	if err != nil || !strings.Contains(string(exported), "oven1") {
		c.t.Errorf("the export: %v\n%s", err, exported)
	}
}

// appoint gives the organization another administrator, after the first one's account has been disabled.
func (c hostedCluster) appoint(operator *Page) {
	c.operator.Do("POST", "/users/", `{"username": "heir", "password": "heir-password"}`)
	c.operator.Do("PUT", "/users/carla", `{"disabled": true}`)
	operator.Click("Actions for bakery")
	operator.Click("Appoint administrator")
	operator.Fill("User name", "heir")
	inspect(operator, "appointment")
	submit(operator)
	c.operator.WaitFor("/audit/?order=newest", "appointed heir")
}

// expectNothingInherited lets someone else take the deleted organization's name, and the old machine try to join.
func (c hostedCluster) expectNothingInherited(machine *guest.Guest, installLine string) {
	heir := *c.operator
	heir.User = "heir"
	heir.Password = "heir-password"
	heir.Org = "bakery"
	heir.Do("POST", "/organizations/?populate=true", `{"name": "bakery"}`)

	// A restarted agent tries its identity again at once.
	machine.MustRun(c.t, "systemctl", "restart", "muster-agent")
	poll.Until(c.t, "the agent to be refused", func() bool {
		journal := machine.MustRun(c.t, "journalctl", "-o", "cat", "-u", "muster-agent")
		sinceRestart := journal[strings.LastIndex(journal, "Starting muster-agent"):]
		return strings.Contains(sinceRestart, "does not know this agent")
	})

	// Neither the old identity nor the old token admits a machine.
	out, err := c.bootFirewalledGuest("oven2").Run("bash", "-c", installLine)
	if err == nil {
		c.t.Errorf("the old install command has worked:\n%s", out)
	}

	for _, path := range []string{"{O}/hosts/", "{O}/applications/", "{O}/audit/", "{O}/groups/admin", "{O}/usage/"} {
		if answer := heir.Do("GET", path, nil); regexp.MustCompile(`oven|carla|"name":"example"|"peakHosts":1`).MatchString(answer) {
			c.t.Errorf("%s of the new organization: %s", path, answer)
		}
	}
}
