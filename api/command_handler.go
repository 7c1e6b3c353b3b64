package api

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/redact"
)

// LiveOutput returns what the running commands of a rollout have printed after a cursor, with the ids of the hosts
// instead of their names.
type LiveOutput func(ctx context.Context, orgID, rolloutID, cursor string) (model.LiveOutput, error)

// FullOutput reads a part of an execution's output from the machine that ran it. The last part ends at or near the
// limit of what a machine keeps.
type FullOutput func(ctx context.Context, hostID, executionID string, offset int64) (FilePart, error)

// commandEndpoints returns the endpoints that run commands on hosts and show their output. Permission to see output is
// checked for each host.
func commandEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"hosts.run":            {need: model.PermShell, secrets: noSecrets, body: largeBody, write: withBody(runOnHost)},
		"rollouts.output.show": reading(model.PermVisit, holdsSecrets, showRolloutOutput),
		"rollouts.live.show":   {need: model.PermVisit, secrets: holdsSecrets, run: showLiveOutput},
	}
}

// mayExecute reports whether the caller may run programs on a host and see their output. Either can reveal every secret
// on the machine.
func (at scope) mayExecute(envID, hostID string) bool {
	return at.grants.At(envID, hostID).Has(model.PermShell)
}

func runOnHost(c *call, tx *state.Tx, at scope, cmd model.HostCommand) (any, error) {
	action := model.HostAction{Action: rollout.ActionCommand, HostCommand: cmd}
	hosts := []*model.HostRow{at.host}
	if err := at.checkMayActOnAll(tx.Before(), hosts, &action); err != nil {
		return nil, err
	}

	if err := instances.CheckManaged(at.host); err != nil {
		return nil, err
	}

	return startAction(c, tx, at, model.ActionRequest{HostAction: action}, hosts)
}

// auditedCommand returns the part of an audit message that describes a rollout's command, or "" if it has none. The
// hosts' secrets are masked in the arguments, and so are all other secrets that the caller may know.
func auditedCommand(r state.Reader, at scope, ro *model.RolloutRow, hosts []*model.HostRow) string {
	if ro.Action == nil || ro.Action.Action != rollout.ActionCommand {
		return ""
	}

	cmd := ro.Action.HostCommand
	cmd.Argv = at.maskKnownSecrets(r, cmd.Argv)
	for _, h := range hosts {
		if len(cmd.Argv) > 1 || (len(cmd.Argv) == 1 && cmd.Argv[0] != cmd.Program()) {
			cmd.Argv = plan.MaskTexts(r, h.ID, cmd.Argv...)
		}
	}

	text := " on " + model.Quantity(len(hosts), "host")
	if cmd.As != "" {
		text += " as " + cmd.As
	}

	return text + ": " + model.PlainText(cmd.Line())
}

func showRolloutOutput(c *call, r state.Reader, at scope) (any, error) {
	v := c.rolloutViewer(r, at)
	ro, err := v.Get(c.params["rollout"])
	if run, ok := v.StagedRun(c.params["rollout"]); ok && model.CodeOf(err) == model.NotFound {
		// The current stage has no output for this caller: it calls a webhook, or its hosts are hidden.
		return model.RolloutOutput{State: v.StagedRollout(run).State, Groups: []model.OutputGroup{}}, nil
	}

	if err != nil {
		return nil, err
	}

	var after uint64
	if text := c.query.Get("after"); text != "" {
		if after, err = strconv.ParseUint(text, 10, 64); err != nil {
			return nil, model.Errorf(model.Invalid, "after is %.40q: specify the index of the previous response", text)
		}
	}

	hostID, err := hostParameter(c, r, at)
	if err != nil {
		return nil, err
	}

	out, err := v.Output(ro, hostID, after)
	if step := c.query.Get("full"); step != "" && err == nil {
		err = completeOutput(c, r, at, ro, hostID, step, out.Groups)
	}

	c.showsSecret = err == nil && ro.Actor != c.caller.name // the start of the rollout was recorded
	return out, err
}

// completeOutput replaces the truncated output of one step in a host's groups by the output that its machine has kept.
func completeOutput(
	c *call, r state.Reader, at scope, ro *model.RolloutRow, hostID, step string, groups []model.OutputGroup,
) error {
	if hostID == "" {
		return model.Errorf(model.Invalid, "full: the output comes from one machine, so specify the parameter host too")
	}

	if c.wait > 0 { // it would transfer the output again after every change
		return model.Errorf(model.Invalid, "full: it can't be combined with wait, so wait for the result first")
	}

	e, err := c.rolloutViewer(r, at).Execution(ro, hostID, step)
	i := slices.IndexFunc(groups, func(g model.OutputGroup) bool { return g.Step == step && g.Truncated })
	if err != nil || i < 0 {
		return err
	}

	if c.srv.cfg.FullOutput == nil {
		return notImplemented(c.route)
	}

	text, size, err := readFullOutput(c, at, e, plan.KnownSecrets(r, e.RunsOn()))
	if err != nil {
		return err
	}

	// The agent may have taken seconds, during which the caller could have lost access.
	view := c.srv.cfg.Store.Local()
	if at, err = c.reauthorize(view); err != nil {
		return err
	}

	if _, err := c.rolloutViewer(view, at).Execution(ro, hostID, step); err != nil {
		return err
	}

	groups[i].Output = text
	groups[i].Truncated = size < e.Printed
	if !groups[i].Truncated {
		groups[i].PrintedBytes = 0
	}

	return nil
}

// maxFullText limits full output after masking and escaping, which can multiply its size.
const maxFullText = 24 << 20

// fullOutputTimeout is a little shorter than the minute that clients wait for a response.
const fullOutputTimeout = 55 * time.Second

// readFullOutput returns the masked and escaped output of an execution from its machine, and its original size.
func readFullOutput(
	c *call, at scope, e *model.ExecutionRow, secrets *redact.Values,
) (text string, size int64, err error) {
	// Limit how many large outputs the organization holds in memory at the same time.
	c.releaseCPUSlot()
	if err := c.reserveTransfer(); err != nil {
		return "", 0, err
	}

	// The bus limits an agent's speed, so the usual timeout is too short. The request's audit record needs it too.
	longer, cancel := context.WithTimeout(context.WithoutCancel(c.req.Context()), fullOutputTimeout)
	context.AfterFunc(c.conn, cancel)
	c.req = c.req.WithContext(longer)

	var mask redact.Stream
	var out strings.Builder
	var unescaped string
	for isLast := false; !isLast && out.Len() < maxFullText; {
		ctx, cancel := context.WithTimeout(c.req.Context(), agentTimeout)
		part, err := c.srv.cfg.FullOutput(ctx, e.RunsOn(), e.ID, size)
		cancel()
		if err != nil {
			return "", 0, err
		}

		if _, err := c.admit(at.org.ID); err != nil {
			return "", 0, err
		}

		isLast = part.End
		size += int64(len(part.Data))
		unescaped += mask.Next(secrets, string(part.Data), isLast)
		end := len(unescaped)
		if !isLast {
			end = endOfWholeCharacters(unescaped)
		}

		next := agents.EscapeOutput(unescaped[:end])
		unescaped = unescaped[end:]
		c.releaseCPUSlot()
		if err := c.reserveMemory(len(next)); err != nil {
			return "", 0, err
		}

		out.WriteString(next)
	}

	return out.String(), size, nil
}

// endOfWholeCharacters returns the length of text without an incomplete last character or line ending.
func endOfWholeCharacters(text string) int {
	for i := len(text) - 1; i >= max(len(text)-utf8.UTFMax, 0); i-- {
		if utf8.RuneStart(text[i]) && !utf8.FullRuneInString(text[i:]) {
			return i
		}
	}

	return len(strings.TrimSuffix(text, "\r"))
}

// showLiveOutput returns what the running commands of a rollout have printed after a cursor. The output comes from the
// leader and is limited to the hosts whose output the caller may see. It may contain secrets, so the read is audited
// unless the caller started the rollout.
func showLiveOutput(c *call, view *state.View, at scope) (any, error) {
	viewer := c.rolloutViewer(view, at)
	ro, err := viewer.Get(c.params["rollout"])
	if err != nil {
		return nil, err
	}

	hostNames, err := viewer.OutputHosts(ro)
	if err != nil {
		return nil, err
	}

	// A server without this service reports no output instead of an error.
	if c.srv.cfg.LiveOutput == nil {
		return model.LiveOutput{Lines: []model.LiveLines{}}, nil
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), agentTimeout)
	defer cancel()

	out, err := c.srv.cfg.LiveOutput(ctx, at.org.ID, ro.ID, c.query.Get("after"))
	if err != nil {
		return nil, err
	}

	// The leader identifies hosts by id, and hostNames has only the hosts that the caller may see.
	out.Lines = slices.DeleteFunc(out.Lines, func(l model.LiveLines) bool { return hostNames[l.Host] == "" })
	for i := range out.Lines {
		out.Lines[i].Host = hostNames[out.Lines[i].Host]
	}

	if len(out.Lines) > 0 && ro.Actor != c.caller.name {
		// auditSecretRead writes to the log of the organization in c.at.
		c.at = at
		err = c.auditSecretRead(auditObject(c, reply{}))
	}

	return out, err
}
