package revisions

import (
	"fmt"
	"slices"
)

// A story is a failure followed by an edit that concerns the failed work. Independent operations rarely form one.
type story func() []operation

// storyLength is the number of operations that a story counts as.
const storyLength = 3

func (g *generator) stories() []story {
	return []story{g.undoneRemoval, g.skippedRestart, g.sparedCanary, g.rolledBackRelease}
}

// vary is like pick, but returns the first choice while the generator tells the plain version of a story.
func vary[T any](g *generator, choices ...T) T {
	if g.isPlain {
		return choices[0]
	}

	return pick(g, choices...)
}

func settling() operation { return operation{"settle", (*oracle).settleAndCheck} }

// webHost returns a host that starts with the application web, and that edits reach without a promotion.
func (g *generator) webHost() string {
	if g.isStaged {
		return pick(g, "s1", "s2")
	}

	return pick(g, "p1", "p2", "s1")
}

// obstruct returns the operation that replaces the obstacle of a host.
func obstruct(host string, with obstacle) operation {
	return operation{fmt.Sprintf("%s has the obstacle %+v", host, with), func(o *oracle) {
		if m := o.machine(host); m != nil {
			o.needsRepair = true
			m.obstacle = with
		}
	}}
}

func (g *generator) obstacle() operation {
	app := pick(g, appNames()...)
	return obstruct(pick(g, g.hosts...), pick(g,
		obstacle{},
		obstacle{unwritable: fileOf(app)},
		obstacle{undeletable: fileOf(app)},
		obstacle{brokenCommand: "uninstall-" + app},
		obstacle{brokenCommand: pick(g, "install-", "reload-") + app},
	))
}

// react returns the operations with which a person responds to a failure. They write rows, usually with an apply.
func (g *generator) react(rows desired) []operation {
	w := waves{batch: vary(g, 0, 0, 0, 1)}
	if vary(g, false, false, false, true) {
		return slices.Concat([]operation{g.writeIn(rows, w)}, g.progress(), []operation{g.repair(), settling()})
	}

	return []operation{byApply(g.writeIn(rows, w)), settling()}
}

// byApply makes an operation write its rows with an apply, which also repairs the hosts.
func byApply(write operation) operation {
	return operation{write.text + " (apply)", func(o *oracle) {
		o.editsRepair = true
		write.run(o)
		o.editsRepair = false
	}}
}

// undoneRemoval makes the removal of web fail, and then brings back one of the removed applications.
func (g *generator) undoneRemoval() []operation {
	host := g.webHost()
	web := row{roleRow, "", "web"}
	removal := vary(g,
		desired{web: "label.tier:a "},
		desired{web: "label.tier:a ", {roleRow, "", "base"}: "* "},
		desired{{labelRow, host, ""}: "c"},
	)

	before := initialState()
	before[row{labelRow, host, ""}] = "a"
	restored := vary(g, removal.sortedRows()...)
	broken := obstacle{brokenCommand: "uninstall-web"}
	failure := []operation{
		obstruct(host, vary(g, broken, broken, obstacle{undeletable: fileOf("web")})),
		g.writeIn(removal, waves{batch: vary(g, 0, 0, 1)}),
		settling(),
		obstruct(host, obstacle{}),
	}
	if vary(g, false, false, false, true) {
		return append(failure, g.controlWrite("revert", g.writes), settling())
	}

	return append(failure, g.react(desired{restored: before[restored]})...)
}

// skippedRestart makes a change fail before it restarts the service of web, and then edits that application.
func (g *generator) skippedRestart() []operation {
	host := g.webHost()
	failure := []operation{
		obstruct(host, obstacle{unwritable: vary(g, fileOf("motd"), fileOf("motd"), unitFile)}),
		g.writeIn(desired{{settingRow, "org", "w"}: g.token("w")}, waves{batch: vary(g, 0, 0, 1)}),
		settling(),
		obstruct(host, obstacle{}),
	}

	return append(failure, g.react(desired{{appRow, "", "web"}: vary(g, offMark, offMark, "") + g.token("T")})...)
}

// sparedCanary stops a rollout with a harmful value, and then takes that value away from the canary, but not from all
// other hosts.
func (g *generator) sparedCanary() []operation {
	host := vary(g, "p1", "p2")
	harmful := desired{{settingRow, "Prod", "v"}: g.token(vary(g, bad, bad, crash))}
	own := desired{{settingRow, host, "v"}: g.token("v")}
	exception := vary(g, own, own,
		desired{{labelRow, host, ""}: "none"},
		desired{{settingRow, "web", "v"}: g.token("v"), {labelRow, vary(g, "p1", "p2"), ""}: "b"},
		desired{{roleRow, "", "web"}: "env:Staging web", {labelRow, vary(g, "p1", "p2"), ""}: "b"},
	)

	release := g.writeIn(harmful, waves{canary: host})
	return append([]operation{vary(g, byApply(release), release), settling()}, g.react(exception)...)
}

// rolledBackRelease makes hosts roll back a change of two applications, and then corrects or removes one of them.
func (g *generator) rolledBackRelease() []operation {
	web := row{appRow, "", "web"}
	motd := row{appRow, "", "motd"}
	removal := desired{{roleRow, "", "web"}: "label.tier:a "}
	release := desired{web: vary(g, "", offMark) + g.token("T"), motd: g.token("T")}
	culprit := vary(g, web, motd)
	release[culprit] += g.token(crash)
	failure := []operation{g.writeIn(release, waves{batch: vary(g, 0, 0, 1)}), settling()}
	return append(failure, g.react(vary(g, desired{culprit: g.token("T")}, removal))...)
}
