//go:build lab

package machine

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	dayActs       = 90
	dayPace       = 500 * time.Millisecond
	maxDeviations = 3 // of one resource, since each doubles the wait for its correction
)

// subject is a resource that the script of the day works on.
type subject struct {
	id         string   // as the orchestrator names it
	onMachine  string   // as the agent's log names it
	described  string   // a command that succeeds if it is in its desired state
	deviations []string // commands that each cause one drift
	harmless   []string
	partner    *subject // whose correction may change it
	deviated   int
}

// inTimeline returns the name of the resource in the host's timeline, which shows files by their paths.
func (s *subject) inTimeline() string {
	if strings.HasPrefix(s.onMachine, "/") {
		return s.onMachine
	}

	return s.id
}

// waitingDpkg defines a dpkg that waits while the agent holds the lock.
const waitingDpkg = `dpkg() { for i in $(seq 600); do command dpkg "$@" && return; sleep 0.2; done; false; }; `

// configuredDeb has a service that stops during upgrades, and copies its configuration to /run when it starts.
func configuredDeb(version string) guest.Deb {
	return guest.Deb{
		Name:    "daemon",
		Version: version,
		Files: map[string]string{
			"/etc/daemon.conf": "default",
			"/lib/systemd/system/daemon.service": "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/bin/sleep 0.4\n" +
				"ExecStartPre=/bin/cp /etc/daemon.conf /run/loaded\nExecStart=/bin/sleep infinity\n[Install]\n" +
				"WantedBy=multi-user.target\n",
		},
		Scripts: map[string]string{
			"prerm":    "#!/bin/sh\nsystemctl stop daemon\n",
			"postinst": "#!/bin/sh\nsleep 0.5; systemctl daemon-reload; systemctl start daemon\n",
		},
	}
}

const daemonApplication = `{"name":"daemon","packages":[{"name":"daemon"}],"files":[{"name":"conf","path":"/etc/daemon.conf"}],
	"services":[{"name":"daemon","enabled":true}]}`

// describeDay installs the description and returns its resources.
func (r *rig) describeDay() []*subject {
	debs := []guest.Deb{configuredDeb("1"), configuredDeb("2"), {Name: "other", Version: "1"}}
	service := &subject{
		id:         "daemon/services/daemon",
		onMachine:  "daemon",
		described:  "systemctl is-active daemon; systemctl is-enabled daemon",
		deviations: []string{"systemctl stop daemon", "systemctl disable daemon", "systemctl kill -s KILL daemon"},
		harmless: []string{
			"systemctl restart daemon",
			"dpkg -i /srv/repo/daemon_1_all.deb; dpkg -i /srv/repo/daemon_2_all.deb",
		},
	}

	service.partner = &subject{
		id:         "daemon/files/conf",
		onMachine:  "/etc/daemon.conf",
		described:  "grep -x described /etc/daemon.conf; grep -x described /run/loaded; systemctl is-active daemon",
		deviations: []string{"echo edited >/run/loaded; sed -i s/described/edited/ /etc/daemon.conf"},
		harmless:   service.harmless,
		partner:    service,
	}

	all := []*subject{service, service.partner}
	add := func(id, onMachine, described, deviations, harmless string) {
		fill := strings.NewReplacer("@", onMachine).Replace
		all = append(all, &subject{
			id:         "base/" + id,
			onMachine:  onMachine,
			described:  fill(described),
			deviations: strings.Split(fill(deviations), "\n"),
			harmless:   strings.Split(fill(harmless), "\n"),
		})
	}

	var packages, files, users, contents []string
	for _, n := range []string{"a", "b", "c"} {
		debs = append(debs, guest.Deb{Name: "tool" + n, Version: "1"}, guest.Deb{Name: "tool" + n, Version: "2"})
		packages = append(packages, fmt.Sprintf(`{"name":"tool%s"}`, n))
		add("packages/tool"+n, "tool"+n, "dpkg-query -s @ | grep 'ok installed'", "dpkg -r @\ndpkg -P @",
			"dpkg -i /srv/repo/@_1_all.deb; dpkg -i /srv/repo/@_2_all.deb\ndpkg -i /srv/repo/other_1_all.deb\ndpkg -r other")
		files = append(files, fmt.Sprintf(`{"name":"%s","path":"/srv/day/%[1]s","owner":"root","mode":"640"}`, n))
		contents = append(contents, n, "described")
		add("files/"+n, "/srv/day/"+n, `test "$(cat @) $(stat -c '%a %U' @)" = 'described 640 root'`,
			"echo more >>@\nrm @\nchmod 666 @\nchown nobody @", "touch @\ncp -p @ @.new; mv @.new @\ndate >@.other")
		users = append(users, fmt.Sprintf(`{"name":"user%s","shell":"/bin/sh","loginGroup":"users","createHome":false}`, n))
		add("users/user"+n, "user"+n, "grep '^@:.*:/bin/sh$' /etc/passwd", "usermod -s /bin/bash @\nuserdel @",
			"useradd visitor$$\nusermod -c $$ @")
	}

	r.offerDebs(debs...)
	r.install(daemonApplication, "conf", "described")
	r.install(fmt.Sprintf(`{"name":"base","packages":[%s],"files":[%s],"users":[%s]}`,
		strings.Join(packages, ","), strings.Join(files, ","), strings.Join(users, ",")), contents...)
	return all
}

// waitCorrected waits until a subject is in its desired state and the agent has seen that. A deviation before then
// would be part of the last one.
func (r *rig) waitCorrected(s *subject) {
	r.t.Helper()
	if s != nil && s.deviated > 0 {
		r.waitSh(fmt.Sprintf(`%s; test $(journalctl -o cat -u muster-agent | grep -c '"%s","compliant":true') -ge %d`,
			s.described, s.onMachine, s.deviated))
	}
}

// setConnected cuts or restores the connections of the guest.
func (r *rig) setConnected(up bool) {
	if up {
		r.sh("nft add table inet outage; nft delete table inet outage")
		return
	}

	r.sh(`nft 'add table inet outage; add chain inet outage out { type filter hook output priority 0; };
		add rule inet outage out oifname != lo meta l4proto tcp reject with tcp reset'`)
}

// driftHistory returns the timeline of each resource, with a letter for each entry: d for drifted, c for corrected.
// Others are quoted, except that a saved copy of a manual edit only makes its file appear in the result.
func (r *rig) driftHistory() map[string]string {
	var entries []struct{ Message string }
	r.must(json.Unmarshal([]byte(r.muster("host", "timeline", host, "--kind", "drift", "--limit", "1000", "-o", "json")),
		&entries))
	history := map[string]string{}
	form := regexp.MustCompile(`^(?:applications/)?([^ :]+)(?: of application \w+)?(?: has (d)rifted| was (c)orrected|(.*))`)
	savedCopy := regexp.MustCompile(`^a correction saved the edited file as \S+/edits/root/[^/]+(/\S+)$`)
	for _, e := range entries {
		if parts := savedCopy.FindStringSubmatch(e.Message); parts != nil {
			history[parts[1]] += ""
			continue
		}

		parts := form.FindStringSubmatch(e.Message)
		history[parts[1]] += strings.Join(parts[2:], "")
	}

	return history
}

func TestDayInAMinute(t *testing.T) {
	r := start(t)
	seed := rand.Uint64()
	if text := os.Getenv("MUSTER_DAY_SEED"); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		r.must(err)
	}

	t.Logf("repeat this day with MUSTER_DAY_SEED=%d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	r.muster("drift", "mode", "enforce", "--backoff", "1s", "--attempts", "20")
	subjects := r.describeDay()

	want := map[string]string{}
	connected := true
	pace := time.Tick(dayPace)
	deviations := 0
	offline := 0
	nextSwitch := 8
	for i := range dayActs {
		<-pace
		if i == nextSwitch {
			connected = !connected
			nextSwitch = i + 8 + random.IntN(12)
			r.setConnected(connected)
		}

		s := subjects[random.IntN(len(subjects))]
		r.waitCorrected(s.partner)
		r.waitCorrected(s)
		acts := s.harmless
		if s.deviated < maxDeviations && random.IntN(5) < 2 {
			acts = s.deviations
			s.deviated++
			deviations++
			want[s.inTimeline()] += "dc"
			if !connected {
				offline++
			}
		}

		act := acts[random.IntN(len(acts))]
		t.Logf("%s connected=%t %s", time.Now().Format("04:05.0"), connected, act)
		r.sh(waitingDpkg + act)
	}

	r.setConnected(true)
	for _, s := range subjects {
		r.waitCorrected(s)
	}

	r.waitSh("muster-agent status | grep 'unconfirmed alerts  *0$'")
	for _, s := range subjects {
		r.sh(s.described)
	}

	if got := r.driftHistory(); !maps.Equal(got, want) {
		t.Errorf("the history of the host is\n%q, want\n%q", got, want)
	}

	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY", "IN_SYNC")
	t.Logf("%d acts with %d deviations, %d of them without a connection", dayActs, deviations, offline)
}
