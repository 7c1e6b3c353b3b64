package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// promoteCommand declares "muster promote".
func promoteCommand() command {
	return command{
		use:   "promote [ENVIRONMENT]",
		short: "Promote changes from one environment to the next, or list what is waiting",
		long: `Promote changes from one environment to the next, such as from Staging to Prod. To set this up, run
muster env edit Prod --promote-from Staging. From then on, Prod receives shared changes only when
you promote them.

The command shows the plan and asks for confirmation. A promotion is a revision, so it goes through
the environment's gates and waves like any other change.

It also repairs the environment's hosts, even if no change is waiting. So if it fails, fix the cause
and run it again. To repair without promoting anything, pass the number of the last promotion to
--to.

A promotion is refused if it would overwrite a hotfix, bring back a change that was canceled or
reverted in the environment, or deliver a revision that is failing in the source environment. To
promote anyway, pass the revision from the error message to --override.

Without ENVIRONMENT, the command lists the revision and commit that each environment runs, and the
changes that are waiting.`,
		example: "  muster promote\n  muster promote Prod --diff\n  muster promote Prod --canary web1\n" +
			"  muster promote Prod --to 41 --yes",
		run:    promote,
		waits:  waitsForAll,
		writes: true,
		asks:   true,
		flags: func(f *pflag.FlagSet) {
			f.Int("to", 0, "promote only the revisions up to this `NUMBER`")
			f.IntSlice("override", nil, "promote even though this `REVISION` blocks the promotion; may be repeated")
			f.Bool("no-repair", false, "deliver only the changes: don't retry failures, continue rollouts or restore drift")
			f.Bool("diff", false, "show how applications, roles and settings would change, without promoting")
			f.BoolP("yes", "y", false, "promote without asking for confirmation")
		},
	}
}

// promote implements "muster promote".
func promote(s *session) error {
	switch {
	case len(s.args) == 0:
		s.isWaiting = false
		return listTracks(s)
	case s.on("diff"):
		s.isWaiting = false
		return showPromotionDiff(s)
	}

	op, err := s.operation("promotion.start", s.args)
	if err != nil {
		return err
	}

	op.Query.Del("override")
	overrides, _ := s.cmd.Flags().GetIntSlice("override") // the flag exists
	for _, number := range overrides {
		op.Query.Add("override", strconv.Itoa(number))
	}

	s.expect(op.Params["org"], model.OutcomeScope{Environment: op.Params["env"], DriftBefore: s.repairsUntil()})
	s.review.question = "This promotes to " + s.args[0] + "."
	return s.callTrackChange(op)
}

// callTrackChange sends a promotion or a return to an earlier time, and says what it has started.
func (s *session) callTrackChange(op client.Op) error {
	change, err := receive[model.TrackChange](s, op)
	if err != nil {
		return err
	}

	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(change), output.Columns("ROLLOUT", "rollout", "TITLE", "title"))
	}

	s.revisions.known.Title = change.Title
	if change.Rollout == "" && !s.rollout.HasChanges() {
		s.note("%s", output.OneLine(change.Title+". No host receives a new change."))
	}

	return nil
}

// deliveryFlags returns the flags that mean something only if the command promotes.
func deliveryFlags() []string {
	return []string{"override", "no-repair", "detach", "timeout", "batch", "max-failures", "canary", "check", "soak"}
}

// firstPassed returns the first of some flags that the user has passed, or "".
func (s *session) firstPassed(flags []string) string {
	if i := slices.IndexFunc(flags, s.cmd.Flags().Changed); i >= 0 {
		return flags[i]
	}

	return ""
}

func showPromotionDiff(s *session) error {
	if name := s.firstPassed(deliveryFlags()); name != "" {
		return usagef("--diff only shows the changes, so --%s would have no effect: omit one of them", name)
	}

	op, err := s.operation("promotion.diff.show", s.args)
	if err != nil {
		return err
	}

	diff, err := receive[model.PromotionDiff](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(model.ToJSON(diff))
	}

	if len(diff.Objects)+diff.MoreObjects == 0 {
		s.note("%s", output.OneLine("a promotion would change nothing in "+s.args[0]))
	}

	return s.printRevisionObjects(diff.Objects, diff.MoreObjects)
}

// listTracks prints what each environment runs, followed by the revisions that are waiting.
func listTracks(s *session) error {
	if name := s.firstPassed(append(deliveryFlags(), "to", "diff")); name != "" {
		return usagef("--%s needs the environment to promote to, as in muster promote Prod --%[1]s", name)
	}

	params := map[string]string{}
	if err := s.named("org", params); err != nil {
		return err
	}

	tracks, err := s.cl.ListTracks(s.ctx, params["org"])
	if err != nil {
		return err
	}

	if len(tracks) == 0 && s.out.IsTabular() {
		s.note("every environment receives changes directly: to promote them instead, " +
			"run muster env edit Prod --promote-from Staging")
		return nil
	}

	var waiting strings.Builder
	items := make([]json.RawMessage, len(tracks))
	for i, track := range tracks {
		items[i] = model.ToJSON(track)
		if s.out.IsTabular() {
			items[i] = trackRow(track)
			writeUnfinished(s, &waiting, params["org"], track)
			writeWaiting(&waiting, track)
		}
	}

	err = s.printList(items, output.Columns("ENVIRONMENT", "environment", "FROM", "promoteFrom",
		"REVISION", "revision.number", "COMMIT", "commit", "HOTFIXES", "hotfixes", "WAITING", "waiting"))
	if err != nil {
		return err
	}

	_, err = io.WriteString(s.out.W, waiting.String())
	return err
}

// trackRow returns a track as a table shows it.
func trackRow(track model.Track) json.RawMessage {
	hotfixes := slicesx.Map(track.Hotfixes, func(rev model.Revision) int { return rev.Number })

	row := map[string]any{
		"environment": track.Environment,
		"promoteFrom": track.PromoteFrom,
		"revision":    track.Revision,
		"commit":      abbreviated(model.Revision{Commit: track.Commit}).Commit,
		"hotfixes":    joinNumbers(hotfixes),
	}

	if track.PromoteFrom != "" {
		row["waiting"] = len(track.Waiting) + track.MoreWaiting
	}

	return model.ToJSON(row)
}

// writeUnfinished describes the rollout that keeps the hosts of an environment with promoteFrom from having what was
// promoted, if there is one.
func writeUnfinished(s *session, b *strings.Builder, org string, track model.Track) {
	id := track.Rollout
	if id == "" && track.Revision != nil {
		id = track.Revision.Rollout
	}

	if id == "" || track.PromoteFrom == "" {
		return
	}

	// The rollout may have expired, or the user may read none of its hosts.
	progress, err := s.cl.GetRollout(s.ctx, org, id)
	ro := progress.Rollout
	if err != nil || (ro.Released && ro.Counts.Succeeded+ro.Counts.Skipped == ro.Hosts) {
		return
	}

	fmt.Fprintf(b, "\n%s\n", output.OneLine("Unfinished in "+track.Environment+": "+ro.Description))
	fmt.Fprintf(b, "  %s\n", output.OneLine("rollout "+id+": "+progressText(ro)))
	if track.Rollout == "" || len(ro.Revisions) == 0 {
		return
	}

	// A hotfix must start from the commit of the open rollout, which the table does not show.
	rev, err := s.cl.GetRevision(s.ctx, org, strconv.Itoa(slices.Max(ro.Revisions)))
	if err == nil && rev.Commit != "" {
		fmt.Fprintf(b, "  %s\n", output.OneLine("commit "+abbreviated(rev.Revision).Commit))
	}
}

func writeWaiting(b *strings.Builder, track model.Track) {
	if len(track.Waiting) == 0 {
		return
	}

	fmt.Fprintf(b, "\n%s\n", output.OneLine("Waiting for promotion to "+track.Environment+":"))
	if track.MoreWaiting > 0 {
		fmt.Fprintf(b, "  %d more\n", track.MoreWaiting)
	}

	for _, rev := range track.Waiting {
		rev = abbreviated(rev)
		line := strings.Join(strings.Fields(fmt.Sprint(rev.Number, " ", rev.Commit, " ", rev.Title)), " ")
		if rev.State == model.RevisionOpen {
			line += " (not released in " + track.PromoteFrom + " yet)"
		}

		fmt.Fprintf(b, "  %s\n", output.OneLine(line))
	}
}
