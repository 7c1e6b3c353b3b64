package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// revisionCommand declares "muster revision".
func revisionCommand() command {
	return command{
		use:    "revision",
		short:  "Browse the history of the desired state",
		plural: "revisions",
		long: `Browse the history of the desired state. Every change to applications, roles, settings, labels and
installations creates a numbered revision, much like a commit in Git.

A revision is open while its rollout delivers it to hosts. After that it is released, which means
that new hosts receive it too. To undo a revision, run muster revert NUMBER.`,
		example: `  muster revision list --host web1
  muster revision diff 41
  muster revert 41`,
		sub: []command{
			{
				use:   "list",
				short: "List revisions, newest first",
				route: "revisions.list",
				send:  listRevisions,
				flags: func(f *pflag.FlagSet) {
					f.String("site", "", "list only the revisions of the site with this `NAME`")
					f.String("actor", "", "list only the revisions by the user or API key with this `NAME`")
					f.String("host", "", "list only the revisions that affect this `HOST`")
					f.Int("limit", 100, "maximum `NUMBER` of revisions to list; 0 lists all")
				},
				example: `  muster revision list
  muster revision list --site shop --limit 10`,
			},
			{
				use:     "show NUMBER",
				short:   "Show what a revision changes, and which hosts have it",
				route:   "revisions.show",
				send:    showRevision,
				example: "  muster revision show 41",
			},
			{
				use:     "diff NUMBER",
				short:   "Show a revision's changes as a diff, with secrets masked",
				route:   "revisions.diff.show",
				send:    showRevisionDiff,
				example: "  muster revision diff 41",
			},
		},
	}
}

// readNewest reads the pages of a list that is sorted by age, until it has as many items as --limit specifies. A limit
// of 0 reads all.
func readNewest[T any](s *session, op client.Op) ([]T, error) {
	limit, err := s.cmd.Flags().GetInt("limit")
	if err != nil {
		return nil, err
	}

	const pageSize = 500
	var all []T
	for {
		op.Query.Set("limit", strconv.Itoa(pageSize))
		if limit != 0 {
			op.Query.Set("limit", strconv.Itoa(min(limit-len(all), pageSize)))
		}

		list, err := receive[spec.List[T]](s, op)
		if err != nil {
			return nil, err
		}

		all = append(all, list.Items...)
		if list.Cursor == "" {
			return all, nil
		}

		if len(all) == limit {
			s.note("showing the newest %d: pass --limit 0 to list all", limit)
			return all, nil
		}

		op.Query.Set("cursor", list.Cursor)
	}
}

func listRevisions(s *session, op client.Op) error {
	revisions, err := readNewest[model.Revision](s, op)
	if err != nil {
		return err
	}

	items := make([]json.RawMessage, len(revisions))
	for i, rev := range revisions {
		if s.out.IsTabular() {
			rev = abbreviated(rev)
		}

		items[i] = model.ToJSON(rev)
	}

	return s.printList(items, revisionColumns())
}

func revisionColumns() []output.Column {
	return output.Columns("NUMBER", "number", "TIME", "created", "USER", "actor", "STATE", "state", "COMMIT", "commit",
		"TITLE", "title")
}

// abbreviated returns a revision as a table shows it: with a short commit, and the subject of an apply's message as the
// title.
func abbreviated(rev model.Revision) model.Revision {
	const commitLength = 7
	if (rev.Commit != "" || rev.Site != "") && rev.Message != "" {
		rev.Title, _, _ = strings.Cut(rev.Message, "\n")
	}

	rev.Commit = rev.Commit[:min(len(rev.Commit), commitLength)]
	return rev
}

func showRevision(s *session, op client.Op) error {
	rev, err := receive[model.RevisionDetails](s, op)
	if err != nil {
		return err
	}

	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(rev), revisionColumns())
	}

	for _, line := range revisionLines(rev) {
		if _, err := fmt.Fprintln(s.out.W, output.OneLine(line)); err != nil {
			return err
		}
	}

	if rev.State == model.RevisionCanceled && rev.Have.Count > 0 {
		s.note("  to remove it from these hosts: muster revert %d", rev.Number)
	}

	return nil
}

// revisionLines formats a revision for "muster revision show".
func revisionLines(rev model.RevisionDetails) []string {
	lines := []string{fmt.Sprintf("Revision %d: %s", rev.Number, rev.Title)}
	add := func(label, value string) {
		if value != "" && value != "0" {
			lines = append(lines, fmt.Sprintf("%-12s %s", label+":", value))
		}
	}

	add("State", string(rev.State))
	add("Time", rev.Created)
	add("User", rev.Actor)
	add("Site", rev.Site)
	add("Commit", rev.Commit)
	add("Author", rev.Author)
	add("Environment", rev.Environment)
	add("Kind", string(rev.Kind))
	add("Promotes", joinNumbers(rev.Promotes))
	add("Awaited by", strings.Join(rev.AwaitedBy, ", "))
	add("Rollout", rev.Rollout)
	add("Reverts", strconv.Itoa(rev.Reverts))
	add("Reverted by", strconv.Itoa(rev.RevertedBy))
	if rev.Message != "" {
		lines = append(lines, "")
		for line := range strings.SplitSeq(rev.Message, "\n") {
			lines = append(lines, "    "+line)
		}
	}

	if len(rev.Objects) > 0 {
		lines = append(lines, "", "Changes:")
	}

	for _, object := range rev.Objects {
		lines = append(lines, "  "+object.Action+" "+object.Name)
	}

	if rev.MoreObjects > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", rev.MoreObjects))
	}

	return slices.Concat(lines, revisionHostLines("Hosts that have it", rev.Have),
		revisionHostLines("Hosts that are waiting for it", rev.Lack))
}

// revisionHostLines lists hosts below a heading, with one line for the hosts that have the same remark.
func revisionHostLines(heading string, hosts model.RevisionHosts) []string {
	if hosts.Count == 0 {
		return nil
	}

	var remarks []string
	names := map[string][]string{}
	for _, host := range hosts.Items {
		remark := host.Reason
		if host.Failed {
			remark = strings.TrimSuffix("failed; "+remark, "; ")
		}

		if names[remark] == nil {
			remarks = append(remarks, remark)
		}

		names[remark] = append(names[remark], host.Environment+"/"+host.Host)
	}

	lines := []string{"", fmt.Sprintf("%s (%d):", heading, hosts.Count)}
	for _, remark := range remarks {
		lines = append(lines, strings.TrimSuffix("  "+strings.Join(names[remark], ", ")+": "+remark, ": "))
	}

	if more := hosts.Count - len(hosts.Items); more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more", more))
	}

	return lines
}

func showRevisionDiff(s *session, op client.Op) error {
	diff, err := receive[model.RevisionDiff](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(model.ToJSON(diff))
	}

	if len(diff.Objects) == 0 && s.out.IsTabular() {
		s.note("revision %d has no diff: see muster revision show %[1]d", diff.Number)
	}

	return s.printRevisionObjects(diff.Objects, diff.MoreObjects)
}

// printRevisionObjects prints changed objects with their diffs. more is the number of objects that are not listed.
func (s *session) printRevisionObjects(objects []model.RevisionObject, more int) error {
	if !s.out.IsTabular() {
		return printStructs(s, objects, output.Columns("NAME", "name", "ACTION", "action", "NOTE", "note", "DIFF", "diff"))
	}

	var b strings.Builder
	for _, object := range objects {
		writeRevisionObject(&b, object)
	}

	if more > 0 {
		fmt.Fprintf(&b, "and %d more\n", more)
	}

	_, err := io.WriteString(s.out.W, b.String())
	return err
}

func writeRevisionObject(b *strings.Builder, object model.RevisionObject) {
	heading := object.Action + " " + object.Name
	if object.Note != "" {
		heading += " (" + object.Note + ")"
	}

	fmt.Fprintln(b, output.OneLine(heading))
	for line := range strings.Lines(strings.TrimPrefix(object.Diff, "--- before\n+++ after\n")) {
		// Someone else wrote the text, so it must not control the terminal. Tabs are harmless.
		line = strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "\t", "    ")
		fmt.Fprintln(b, "  "+output.OneLine(line))
	}
}

// hostRevisionLines says by which revisions a host is ahead or behind.
func hostRevisionLines(host *model.Host) (lines []string) {
	revisions := host.Revisions
	if revisions == nil {
		return nil
	}

	for _, rev := range revisions.Ahead {
		lines = append(lines, fmt.Sprintf("ahead with revision %d (rollout %s): %s", rev.Revision, rev.Rollout, rev.Reason))
		if rev.State == model.RevisionCanceled {
			lines = append(lines, fmt.Sprintf("  to return to the released state: muster revert %d --org %s",
				rev.Revision, model.ShellWord(host.Organization)))
		}
	}

	for _, rev := range revisions.Behind {
		lines = append(lines, fmt.Sprintf("behind by revision %d (rollout %s): %s", rev.Revision, rev.Rollout, rev.Reason))
	}

	return lines
}

// rolloutRevisionsText returns the numbers of a rollout's revisions and whether they are released, as in "41, 42
// (released)". It returns "" if the rollout has none.
func rolloutRevisionsText(ro model.Rollout) string {
	switch {
	case len(ro.Revisions) == 0:
		return ""
	case ro.Released:
		return joinNumbers(ro.Revisions) + " (released)"
	case ro.State.Open():
		return joinNumbers(ro.Revisions) + " (not released)"
	}

	return joinNumbers(ro.Revisions)
}

func joinNumbers(numbers []int) string {
	texts := make([]string, len(numbers))
	for i, number := range numbers {
		texts[i] = strconv.Itoa(number)
	}

	return strings.Join(texts, ", ")
}

// createdRevisions collects the numbers of the revisions that a command's requests create. It is safe for concurrent
// use.
type createdRevisions struct {
	mu       sync.Mutex
	numbers  []int
	awaiting []string // names of the environments that get them only by promotion

	// known has the title and the commit of the command's only revision, as far as they are known. It is not protected
	// by mu.
	known model.Revision
}

func (c *createdRevisions) addAwaiting(environment string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.awaiting = model.Union(c.awaiting, []string{environment})
}

func (c *createdRevisions) add(number int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.numbers = append(c.numbers, number)
}

// take returns the numbers in ascending order and the awaiting environments, and forgets them.
func (c *createdRevisions) take() (numbers []int, awaiting []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	numbers = slices.Sorted(slices.Values(c.numbers))
	awaiting = c.awaiting
	c.numbers = nil
	c.awaiting = nil
	return numbers, awaiting
}

// noteRevisions prints the numbers of the revisions that the command has created so far.
func (s *session) noteRevisions() {
	const maxListed = 5
	numbers, awaiting := s.revisions.take()
	if !s.out.IsTabular() {
		return
	}

	switch {
	case len(numbers) == 0:
	case len(numbers) == 1:
		s.note("%s", output.OneLine(revisionHeading(numbers[0], s.revisions.known)))
	case len(numbers) <= maxListed:
		s.note("Revisions %s", joinNumbers(numbers))
	default:
		s.note("%d revisions, from %d to %d", len(numbers), numbers[0], numbers[len(numbers)-1])
	}

	// After the wait, noteRelease lists these environments with the others.
	if s.isRelease() && s.isWaiting {
		s.awaiting = model.Union(s.awaiting, awaiting)
		return
	}

	for _, env := range awaiting {
		s.note("%s", output.OneLine(env+" is waiting for promotion: muster promote "+model.ShellWord(env)))
	}
}

// revisionHeading returns a line such as "Revision 41 (9c1e2ab, alice): Enable HTTP/2", without the parts that rev
// lacks.
func revisionHeading(number int, rev model.Revision) string {
	rev = abbreviated(rev)
	heading := fmt.Sprintf("Revision %d", number)
	if rev.Commit != "" {
		author, _, _ := strings.Cut(rev.Author, " <")
		heading += " (" + strings.TrimSuffix(rev.Commit+", "+author, ", ") + ")"
	}

	return strings.TrimSuffix(heading+": "+rev.Title, ": ")
}
