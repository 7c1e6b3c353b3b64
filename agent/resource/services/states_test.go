//go:build lab

package services_test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource/services"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
)

// stateRow is a row of the table of states. Its scripts have the unit's name in $U, and the definitions of prelude.
type stateRow struct {
	name     string
	setup    string
	state    string // awaited after setup: a part of "unitFileState active/sub"
	fulfills string // the values of the attribute that Check accepts
	settles  bool   // the other values get time to settle
	steps    []stateStep
}

// stateStep applies enabled and running with one value.
type stateStep struct {
	on     bool
	verify string // a script that must succeed afterwards
	fails  string // a part of the error
}

const prelude = `cd /lib/systemd/system
RUN='ExecStart=/bin/sleep infinity'; BOOT='[Install]\nWantedBy=multi-user.target'
unit() { printf '%b\n' '[Service]' "$@" >$U.service; }
socket() { printf '%b\n' '[Socket]' ListenStream=/run/$U.sock "$BOOT" >$U.socket; }
is() { test "$(systemctl is-enabled ${3:-$U}) $(systemctl is-active ${3:-$U})" = "$1 $2"; }
`

func on(verify string) stateStep    { return stateStep{on: true, verify: verify} }
func off(verify string) stateStep   { return stateStep{verify: verify} }
func refused(text string) stateStep { return stateStep{on: true, fails: text} }

func row(name, setup, state, fulfills string, steps ...stateStep) stateRow {
	return stateRow{name: name, setup: setup, state: state, fulfills: fulfills, steps: steps}
}

func transitional(r stateRow) stateRow {
	r.settles = true
	return r
}

func TestEachUnitFileStateIsUnderstood(t *testing.T) {
	const plain, outside = `unit "$RUN" "$BOOT"; `, `unit "$RUN" "$BOOT"; mv $U.service /opt; `
	started := on("is enabled active")
	stopped := off("is disabled inactive")
	testStates(t, "enabled", []stateRow{
		row("enabled", plain+"systemctl enable --now $U", "enabled", "true", stopped),
		row("disabled-without-reload",
			plain+"systemctl enable --now $U; systemctl show $U; rm /etc/systemd/system/*.wants/$U.service",
			"disabled", "false", started),
		row("enabled-runtime", plain+"systemctl enable --runtime $U", "enabled-runtime", "false", started),
		row("linked", outside+"systemctl link /opt/$U.service", "linked", "false",
			started, off("is linked inactive"), started),
		row("linked-runtime", outside+"systemctl link --runtime /opt/$U.service", "linked-runtime", "false", started),
		row("static", `unit "$RUN"`, "static", "true false", on("is static active"), off("is static inactive")),
		row("transient", "systemd-run -u $U sleep infinity", "transient active", "true false",
			on("is transient active"), off("! systemctl is-active $U")),
		row("generated", `unit "$RUN"; mv $U.service /opt; g=../system-generators/test
			printf '#!/bin/sh\ncp /opt/generated.service $1\n' >$g; chmod +x $g; systemctl daemon-reload`,
			"generated", "true false", on("is generated active"), off("is generated inactive")),
		row("indirect", `unit "$RUN" '[Install]' Also=$U.socket; socket; systemctl start $U.socket`, "indirect", "false",
			on("is indirect active; is enabled active $U.socket"), off("is indirect inactive; is disabled inactive $U.socket")),
		row("alias", `U=primary; unit "$RUN" "$BOOT" 'Alias=second.service alias.service'; systemctl enable --now $U`,
			"enabled", "true",
			off("is disabled inactive primary"), on("is enabled active primary")),
		row("alias-by-hand", `U=named; `+plain+"ln -s $PWD/$U.service /etc/systemd/system/alias-by-hand.service",
			"indirect", "false",
			on("is enabled active named"), off("is indirect inactive named"), on("is enabled active named")),
		row("instance@b", `U=instance@; `+plain+"systemctl enable instance@a", "inactive", "false",
			started, off("is enabled inactive instance@a")),
		row("masked", plain+"systemctl start $U; systemctl mask $U", "masked active", "false",
			off("is masked inactive"), refused("systemctl unmask")),
		row("masked-runtime", plain+"systemctl mask --runtime $U", "masked-runtime", "false", refused("systemctl unmask")),
		row("deleted", plain+"systemctl start $U; rm $U.service; systemctl daemon-reload", " active", "false",
			off("! systemctl is-active $U"), refused("does not exist")),
	})
}

func TestEachActiveStateIsUnderstood(t *testing.T) {
	const (
		start   = "; systemctl start --no-block $U"
		counted = `unit Type=oneshot "ExecStart=/bin/sh -c 'echo >>/run/$U'"`
		once    = "test $(wc -l </run/$U) = 1"
	)
	started := on("is static active")
	stopped := off("is static inactive")
	testStates(t, "running", []stateRow{
		row("active", `unit "$RUN"`+start, " active/running", "true", stopped),
		row("exited", `unit Type=oneshot RemainAfterExit=yes ExecStart=/bin/true`+start, " active/exited", "true", stopped),
		row("inactive", `unit "$RUN"`, "inactive", "false", started),
		row("exits-with-143", `echo 'trap "exit 143" TERM; touch /run/trapped; while :; do sleep 1; done' >/opt/jvm
			unit 'ExecStart=/bin/sh /opt/jvm'; systemctl start $U; until test -e /run/trapped; do sleep 0.05; done`, " active", "true", stopped),
		row("failed", `unit "$RUN"; systemctl start $U; systemctl kill --kill-who=main -s KILL $U`,
			"failed", "false", started),
		row("start-limit-hit",
			`unit "$RUN" '[Unit]' StartLimitBurst=1 StartLimitIntervalSec=1h; systemctl start $U; ! systemctl restart $U`,
			"failed", "false", started),
		row("oneshot", counted+` "$BOOT"`, "inactive", "false", on(once), on(once),
			off("is disabled inactive"), on("! "+once)),
		row("oneshot-static", counted, "inactive", "false", on(once), on(once)),
		row("oneshot-finished", counted+` "$BOOT"; systemctl enable --now $U`, "inactive", "true false", on(once)),
		row("oneshot-of-timer",
			`unit Type=oneshot "$RUN"; printf '[Timer]\nOnActiveSec=1h\n' >$U.timer; systemctl start $U.timer`+start,
			"activating", "true false"),
		row("socket-activated", `unit "$RUN"; socket; systemctl start $U.socket`, "inactive", "true false"),
		row("condition", `unit "$RUN" "$BOOT" '[Unit]' ConditionPathExists=/none`, "inactive", "false", on("is enabled inactive")),
		row("forgotten-condition", `unit "$RUN" '[Unit]' ConditionPathExists=/none`, "inactive", "false", refused("a condition")),
		row("changed-file",
			`unit ExecStart=/bin/false Type=oneshot; systemctl start $U || unit "$RUN"; touch -d '1 minute' $U.service`,
			"failed", "false", started),
		transitional(row("activating", `unit Type=notify TimeoutSec=1h "$RUN"`+start, "activating/start", "", stopped)),
		transitional(
			row("queued", `(U=first; unit Type=oneshot "$RUN"); unit "$RUN" '[Unit]' Wants=first.service After=first.service`+
				start, "inactive", "",
				off(`test -z "$(systemctl show -P Job $U)"`))),
		transitional(
			row("reloading", `unit "$RUN" 'ExecReload=/bin/sleep infinity'; systemctl start $U; systemctl reload --no-block $U`,
				"reloading", "true")),
		transitional(row("deactivating", `unit "$RUN" 'ExecStop=/bin/sleep infinity' '[Unit]' DefaultDependencies=no
			systemctl start $U; systemctl stop --no-block $U`, "deactivating", "")),
		transitional(row("auto-restart", `unit ExecStart=/bin/false Restart=always RestartSec=1h`+start,
			"auto-restart", "", stopped)),
		transitional(row("crash-loop",
			`unit 'ExecStart=/bin/sleep 0.2' Restart=always RestartSec=0 '[Unit]' StartLimitIntervalSec=0`+start+`
			until test $(systemctl show -P NRestarts $U) -ge 3; do sleep 0.1; done`, " active", "", stopped)),
	})
}

func testStates(t *testing.T, attribute string, rows []stateRow) {
	if !guest.Inside() {
		t.Parallel()
		guest.Boot(t, guest.Options{}).RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := services.New(m, services.Options{})
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) { r.test(t, c, attribute) })
	}

	systemctl(t, "kill", "-s", "KILL", "deactivating*", "reloading*") // they would delay the shutdown
}

func (r stateRow) sh(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-exc", "U="+r.name+"\n"+prelude+script).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func (r stateRow) test(t *testing.T, c *services.Type, attribute string) {
	r.sh(t, r.setup)
	poll.Until(t, "the state "+r.state, func() bool {
		s, err := c.Read(t.Context(), r.name)
		if err == nil && s["present"] == false { // systemd notices new files by the time of their directory, which is coarse
			systemctl(t, "daemon-reload")
		}

		return strings.Contains(fmt.Sprint(s["unitFileState"], " ", s["state"]), r.state)
	})

	for _, value := range []string{"true", "false"} {
		d, err := c.Check(t.Context(), r.name, fmt.Appendf(nil, `{%q:%s}`, attribute, value))
		if err != nil || d.Empty() != strings.Contains(r.fulfills, value) || (!d.Empty() && (d.Settle > 0) != r.settles) {
			t.Errorf("Check(%s: %s) = %+v, %v", attribute, value, d, err)
		}
	}

	for i, step := range r.steps {
		want := json.RawMessage(fmt.Sprintf(`{"enabled":%t,"running":%[1]t}`, step.on))
		_, err := c.Apply(t.Context(), r.name, want)
		if (err != nil) != (step.fails != "") || !strings.Contains(fmt.Sprint(err), step.fails) {
			t.Fatalf("step %d: Apply(%s) = %v, want %q", i, want, err, step.fails)
		}

		r.sh(t, step.verify)
		if d, err := c.Check(t.Context(), r.name, want); err != nil || d.Empty() != (step.fails == "") {
			t.Errorf("step %d: Check(%s) = %+v, %v", i, want, d, err)
		}
	}
}
