//go:build lab

package machine

import (
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/library"
	"github.com/muster-hq/muster/test/lab/acme"
	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	shopName = "shop.example.org"
	blogName = "blog.example.org"

	// renew does what the timer of the application acme does.
	renew = "systemctl start muster-timer-acme.service || { journalctl -n 20 -u muster-timer-acme; exit 1; }"
)

// withCertbot returns options for a guest that has certbot already, because installing it takes most of the time.
func withCertbot(system guest.System) guest.Options {
	return guest.Options{System: system, Packages: []string{"certbot", "nftables"}}
}

// enrollWeb returns a rig for a new host with the label tier=web, which trusts the CA and can install the packages.
func (r *rig) enrollWeb(name string, ca *acme.CA, options guest.Options, packages ...string) *rig {
	r.t.Helper()
	options.Network = r.net
	options.Hostname = name
	on := *r
	on.guest = guest.Boot(r.t, options)
	on.offer(packages...)
	ca.Trust(r.t, on.guest)

	token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--label", "tier=web").Output()
	r.must(err)
	on.startAgent(r.local("token", string(token)))
	r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
	return &on
}

// certificateSite writes a site whose role web has a server and acme. It returns the arguments that apply it.
func (r *rig) certificateSite(ca *acme.CA, server, settings string) []string {
	r.t.Helper()
	r.local("site/muster.yaml", fmt.Sprintf(`site: shop
roles:
  web:
    hosts: tier=web
    applications: [%s, acme]
    settings: {acme_server: %q, %s}
`, server, ca.Directory, settings))
	return []string{"apply", "site", "--yes"}
}

// serves waits until the guest serves a certificate from the CA for a name, other than old, and returns it.
func (r *rig) serves(ca *acme.CA, name string, old *x509.Certificate) (served *x509.Certificate) {
	r.t.Helper()
	r.wait("a new certificate for "+name, func() (err error) {
		served, _, err = ca.Get(r.guest.Address, name)
		if err == nil && served.Equal(old) {
			return errors.New("it is still the old one")
		}

		return err
	})

	return served
}

// requestsNothingAgain checks that applying everything again changes nothing, and orders no certificate.
func (r *rig) requestsNothingAgain(ca *acme.CA, apply []string) {
	r.t.Helper()
	orders := ca.Orders(r.t)
	r.muster(apply...)
	r.changesNothing()
	if now := ca.Orders(r.t); now != orders || orders == 0 {
		r.t.Errorf("the CA had %d orders, and has %d after the second apply", orders, now)
	}
}

func TestCertificateForTheExampleOfNginx(t *testing.T) {
	r := startNode(t)
	ca := acme.Start(t, r.net, acme.DefaultLifetime)
	web := r.enrollWeb(host, ca, guest.Options{}, "nginx", "certbot")
	ca.Resolve(t, shopName, web.guest.Address)

	nginx, err := library.Get("nginx")
	r.must(err)
	example := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(nginx.Guide())[1]

	// The example's backends don't exist, but a route to their network makes nginx wait for them.
	web.sh("ip route add unreachable 10.0.0.0/24")
	r.local("site/muster.yaml", "site: shop\n"+example+"  acme_server: "+ca.Directory+"\n")
	apply := []string{"apply", "site", "--yes"}
	r.muster(apply...)
	web.serves(ca, shopName, nil)
	web.requestsNothingAgain(ca, apply)
}

func TestCertificateForHAProxyIsRenewedWithoutTheAgent(t *testing.T) {
	const lifetime = time.Minute // so short that certbot always renews
	r := startNode(t)
	ca := acme.Start(t, r.net, lifetime)
	web := r.enrollWeb(host, ca, withCertbot(guest.HostRelease), "haproxy")
	ca.Resolve(t, shopName, web.guest.Address)
	apply := r.certificateSite(ca, "haproxy", "haproxy_acme_domains: ["+shopName+"]")
	r.muster(apply...)
	first := web.serves(ca, shopName, nil)
	web.requestsNothingAgain(ca, apply)

	web.sh("systemctl stop muster-agent; systemctl is-active muster-acme.timer; " + renew)
	renewed := web.serves(ca, shopName, first)

	r.wait("the renewal to be overdue", func() error {
		if left := time.Until(renewed.NotAfter); left > lifetime/6 {
			return fmt.Errorf("%s are left", left)
		}

		return nil
	})

	web.sh("systemctl start muster-agent")
	r.contains(r.waitDrift(1), "renewal is overdue")
	r.muster("drift", "reapply", host)
	web.serves(ca, shopName, renewed)
	r.waitDrift(0)
}

func TestCertificateWithWrongDNSBlocksNothingAndRecovers(t *testing.T) {
	r := startNode(t)
	ca := acme.Start(t, r.net, acme.DefaultLifetime)
	web := r.enrollWeb(host, ca, withCertbot(guest.Debian13), "nginx")
	ca.Resolve(t, blogName, r.net.Address)
	ca.Resolve(t, shopName, web.guest.Address)

	// The failing name comes first, and the CA isn't among the addresses that may use the other site.
	shop := "{name: shop, domains: [" + shopName + "], acme: true, https_only: false, allow: [" + r.net.Address + "]}"
	sites := "nginx_sites: [{name: blog, domains: [" + blogName + "], acme: true}, " + shop + "]"
	out := r.musterFails(r.certificateSite(ca, "nginx", "acme_retry: 10s, "+sites)...)
	r.contains(out, "certificate blog", "connection refused", "Muster will retry")
	web.serves(ca, shopName, nil)
	_, page, err := ca.Get(web.guest.Address, shopName)
	r.must(err)
	r.contains(page, "shop on "+host)

	r.waitMuster([]string{"rollout", "list", "--host", host}, "automatic retry 1 of")
	r.waitMuster([]string{"rollout", "show", "--host", host}, "automatic retry", "NEXT RETRY")
	ca.Resolve(t, blogName, web.guest.Address)
	web.serves(ca, blogName, nil)
	r.waitMuster([]string{"drift", "show", host}, "in-sync")
	r.waitMuster([]string{"rollout", "show"}, "succeeded")

	// Removing a site keeps its files, and another CA replaces the remaining certificate.
	other := acme.Start(t, r.net, acme.DefaultLifetime)
	other.Trust(t, web.guest)
	other.Resolve(t, shopName, web.guest.Address)
	r.muster(r.certificateSite(other, "nginx", "nginx_sites: ["+shop+"]")...)
	web.serves(other, shopName, nil)
	web.expect(renew+"; echo $(ls /var/lib/muster-acme)", "blog.pem shop.pem")
}

// acmeSite returns an item of nginx_sites that requests a certificate.
func acmeSite(name, domains string) string {
	return fmt.Sprintf("{name: %s, domains: [%s], acme: true}", name, domains)
}

func TestCertificateIsServedUntilItsReplacementIsIssued(t *testing.T) {
	r := startNode(t)
	ca := acme.Start(t, r.net, acme.DefaultLifetime)
	web := r.enrollWeb(host, ca, withCertbot(guest.Debian13), "nginx")
	withSites := func(sites ...string) []string {
		return r.certificateSite(ca, "nginx", "nginx_sites: ["+strings.Join(sites, ", ")+"]")
	}

	ca.Resolve(t, shopName, web.guest.Address)
	ca.Resolve(t, blogName, web.guest.Address)
	original := []string{acmeSite("shop", shopName), acmeSite("blog", blogName)}
	r.muster(withSites(original...)...)

	// From now on, every request fails.
	ca.Resolve(t, shopName, r.net.Address)
	ca.Resolve(t, blogName, r.net.Address)
	for _, sites := range [][]string{
		{acmeSite("blog", shopName), acmeSite("shop", blogName)},
		{acmeSite("store", "new.example.org, "+shopName)},
	} {
		r.contains(r.musterFails(withSites(sites...)...), "Muster will retry")
		web.sh(renew)
		web.serves(ca, shopName, nil)
	}

	r.muster(withSites(original...)...)
	web.serves(ca, shopName, nil)
	web.serves(ca, blogName, nil)

	// A certificate that the administrator has provided stays, too.
	web.sh("cp -L /var/lib/muster-certbot/live/muster-shop/*.pem /root")
	r.muster(withSites("{name: " + shopName + ", certificate_file: /root/fullchain.pem, key_file: /root/privkey.pem}")...)
	web.sh("rm /var/lib/muster-acme/*.pem")
	r.contains(r.musterFails(withSites(acmeSite("own", shopName))...), "certificate own")
	web.serves(ca, shopName, nil)
}

func TestCertificateThatWasRemovedExpiresAndIsDeleted(t *testing.T) {
	r := startNode(t)
	ca := acme.Start(t, r.net, 30*time.Second)
	web := r.enrollWeb(host, ca, withCertbot(guest.HostRelease), "nginx")
	ca.Resolve(t, shopName, web.guest.Address)
	r.muster(r.certificateSite(ca, "nginx", "nginx_sites: ["+acmeSite("shop", shopName)+"]")...)
	r.muster(r.certificateSite(ca, "nginx", "nginx_sites: []")...)

	web.sh(renew)
	web.waitSh("! openssl x509 -checkend 0 -in /var/lib/muster-acme/shop.pem")
	web.expect(renew+"; find /var/lib/muster-acme /var/lib/muster-certbot -name '*shop*'", "")
	if orders := ca.Orders(t); orders != 1 {
		t.Errorf("the CA has %d orders, want only the first", orders)
	}
}

// handMadeCertbot has hooks in each place where certbot looks for them.
const handMadeCertbot = `cd /etc/letsencrypt
	mkdir -p renewal renewal-hooks/pre /root/.config/letsencrypt
	touch renewal/own.conf
	printf '#!/bin/sh\ntouch /root/hooked\n' >renewal-hooks/pre/stop; chmod +x renewal-hooks/pre/stop
	echo 'pre-hook = touch /root/hooked' >>cli.ini
	echo 'post-hook = touch /root/hooked' >/root/.config/letsencrypt/cli.ini
	systemctl disable --now certbot.timer`

func TestCertificateRunsNoHookOfAnExistingCertbot(t *testing.T) {
	r := startNode(t)
	ca := acme.Start(t, r.net, acme.DefaultLifetime)
	web := r.enrollWeb(host, ca, withCertbot(guest.Debian13), "nginx")
	ca.Resolve(t, shopName, web.guest.Address)
	web.sh(handMadeCertbot)
	const setup = "find /etc/letsencrypt /root -type f | sort; systemctl show -P ActiveState certbot.timer"
	before := web.sh(setup)

	r.muster(r.certificateSite(ca, "nginx", "nginx_sites: ["+acmeSite("shop", shopName)+"]")...)
	first := web.serves(ca, shopName, nil)
	web.sh("sed -i '1i renew_before_expiry=100 days' /var/lib/muster-certbot/renewal/muster-shop.conf; " + renew)
	web.serves(ca, shopName, first)
	web.expect(setup, before)
}

func TestCertificatesAreRequestedOnlyForInstalledServers(t *testing.T) {
	r := startNode(t)
	ca := acme.Start(t, r.net, acme.DefaultLifetime)
	web := r.enrollWeb(host, ca, withCertbot(guest.HostRelease), "haproxy", "nginx")
	ca.Resolve(t, shopName, web.guest.Address)
	ca.Resolve(t, blogName, web.guest.Address)
	settings := "haproxy_acme_domains: [" + shopName + "], nginx_sites: [" + acmeSite("blog", blogName) + "]"
	r.muster(r.certificateSite(ca, "haproxy", settings)...)
	web.serves(ca, shopName, nil)
	if orders := ca.Orders(t); orders != 1 {
		t.Errorf("the CA has %d orders, want only HAProxy's", orders)
	}

	// The setting takes effect when its server arrives, although nothing changes for acme.
	r.muster(r.certificateSite(ca, "base", settings)...)
	r.muster(r.certificateSite(ca, "nginx", settings)...)
	web.serves(ca, blogName, nil)
	web.changesNothing()
}

func TestCertificatesOfTwoBalancersRenewSimultaneously(t *testing.T) {
	t.Parallel()
	for server, names := range map[string]string{
		"haproxy": "haproxy_acme_domains: [" + shopName + "]",
		"nginx":   "nginx_sites: [{name: shop, domains: [" + shopName + "], acme: true}]",
	} {
		t.Run(server, func(t *testing.T) {
			r := startNode(t)
			ca := acme.Start(t, r.net, 24*time.Hour) // so short that certbot always renews
			balancers := []*rig{
				r.enrollWeb("lb1", ca, withCertbot(guest.HostRelease), server),
				r.enrollWeb("lb2", ca, withCertbot(guest.HostRelease), server),
			}

			// The first request of lb2 fails if lb1 doesn't pass it on yet.
			ca.Resolve(t, shopName, balancers[0].guest.Address)
			_, err := r.tryMuster(r.certificateSite(ca, server, `acme_retry: 10s, acme_peers: !hosts "role:web", `+names)...)
			t.Logf("the error of the first apply: %v", err)

			served := make([]*x509.Certificate, len(balancers))
			for i, lb := range balancers {
				served[i] = lb.serves(ca, shopName, nil)
				r.waitMuster([]string{"drift", "show", fmt.Sprint("lb", i+1)}, "in-sync")
			}

			for round := range 10 {
				ca.Resolve(t, shopName, balancers[round%2].guest.Address)
				r.must(renewTogether(balancers))
				for i, lb := range balancers {
					served[i] = lb.serves(ca, shopName, served[i])
				}
			}

			balancers[0].sh("systemd-run systemd-socket-activate --accept -l 8402 true")
			balancers[1].waitSh("bash -c ': </dev/tcp/" + balancers[0].guest.Address + "/8402'")
			if conn, err := r.net.Dial(balancers[0].guest.Address + ":8402"); err == nil {
				_ = conn.Close()
				t.Error("the port for challenges is open to a host that is not a peer")
			}
		})
	}
}

// renewTogether does what the timer does, on all hosts concurrently.
func renewTogether(hosts []*rig) error {
	errs := make([]error, len(hosts))
	var group sync.WaitGroup
	for i, on := range hosts {
		group.Go(func() {
			_, errs[i] = on.guest.Run("sh", "-c", renew)
		})
	}

	group.Wait()
	return errors.Join(errs...)
}
