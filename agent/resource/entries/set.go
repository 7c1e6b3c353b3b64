package entries

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
)

// set is lines that their resource's id does not identify. A note, the claims, says which resource has added which
// line. So a line is removed when its resource states another one, and a line of two resources stays until both are
// gone.
type set struct {
	editor   *textfile.Editor
	part     textfile.Part
	stated   []string
	absent   bool
	unique   bool                           // a second copy of a stated line is removed
	protects bool                           // stated lines that were found are not replaced by other resources
	identity func(line string) string       // equal for two forms of one entry
	same     func(stated, line string) bool // the form need not change
	replaces func(line string) bool         // selects further lines
	region   func(lines []string) region    // where the lines must be; nil is anywhere
	block    string                         // a claim that names the block of the lines, or ""; resources of different blocks share no line
	moves    bool                           // the first stated line is in the wrong place

	owner        string // begins the claims of this resource
	claims       textfile.Part
	index        map[string]int  // in stated, by digest
	mine, shared map[string]bool // digests that this resource and others claim
}

// foundMark begins the claim of a line that a resource states, but has not added.
const foundMark = "found:"

// blockMark begins set.block.
const blockMark = "block:"

func digest(text string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(text))) }

func (s *set) digest(line string) string { return digest(s.identity(line)) }

// load reads the claims, and completes the part. Resources share their claims if their ids are equal up to the first #.
func (s *set) load(id string) error {
	scope, _, _ := strings.Cut(id, "#")
	s.owner = digest(id) + " "
	s.claims = textfile.AllLines("claims-" + digest(scope))
	s.claims.Private = true
	s.claims.Disposable = true
	s.claims.Perm = 0o600
	all, err := s.editor.Lines(s.claims)
	s.claims.Select = textfile.Where(func(line string) bool { return strings.HasPrefix(line, s.owner) })
	s.index = map[string]int{}
	s.mine = map[string]bool{}
	s.shared = map[string]bool{}
	elsewhere := map[string]bool{}
	for _, claim := range all {
		if owner, sum, _ := strings.Cut(claim, " "); strings.HasPrefix(sum, blockMark) {
			elsewhere[owner] = s.block != "" && sum != s.block
		}
	}

	for _, claim := range all {
		if owner, sum, _ := strings.Cut(claim, " "); strings.HasPrefix(claim, s.owner) {
			s.mine[sum] = true
		} else if !elsewhere[owner] {
			s.shared[sum] = true
		}
	}

	for i, line := range s.stated {
		s.index[s.digest(line)] = i
	}

	s.part.Select = s.where(func(line string) bool { return s.selects(line, true) })
	return err
}

// where is like textfile.Where, but leaves out the lines of other blocks.
func (s *set) where(selected func(line string) bool) func([]string) []int {
	return func(lines []string) []int {
		indexes := textfile.Where(selected)(lines)
		if s.region == nil {
			return indexes
		}

		r := s.region(lines)
		return slices.DeleteFunc(indexes, func(i int) bool { return r.block && !r.contains(i) })
	}
}

// selects reports whether a line is the resource's. With spareFound it does not replace those that others have found.
func (s *set) selects(line string, spareFound bool) bool {
	sum := s.digest(line)
	_, stated := s.index[sum]
	spared := spareFound && s.shared[foundMark+sum]
	return stated || (!s.shared[sum] && (s.mine[sum] || (s.replaces(line) && !spared)))
}

// parts returns what a release restores, which excludes the lines that others claim.
func (s *set) parts() []textfile.Part {
	own := s.part
	own.Select = s.where(func(line string) bool { return s.selects(line, false) && !s.shared[s.digest(line)] })
	return []textfile.Part{own, s.claims}
}

// missing returns the stated lines of which old has no form.
func (s *set) missing(old []string) []string {
	found := map[string]bool{}
	for _, line := range old {
		found[s.identity(line)] = true
	}

	return slices.DeleteFunc(slices.Clone(s.stated), func(line string) bool { return found[s.identity(line)] })
}

// rewrite keeps stated lines where they are. Missing ones take the places of those that are removed.
func (s *set) rewrite(old []string) (lines []string) {
	if s.absent {
		return nil
	}

	missing := s.missing(old)
	seen := map[int]bool{}
	for _, line := range old {
		i, stated := s.index[s.digest(line)]
		switch {
		case !stated && len(missing) > 0:
			line = missing[0]
			missing = missing[1:]
		case !stated, seen[i] && s.unique:
			line = ""
		case !s.same(s.stated[i], line):
			line = s.stated[i]
		}

		seen[i] = seen[i] || stated
		lines = append(lines, line)
	}

	if i := slices.IndexFunc(lines, func(line string) bool { return line != "" }); s.moves && i >= 0 {
		missing = append(missing, lines[i])
		lines[i] = ""
	}

	return append(lines, missing...)
}

// compare returns the current lines and their difference. differs adds the attribute if there are lines, but the wrong
// ones.
func (s *set) compare(differs func(d *resource.Diff, old []string)) (old []string, d resource.Diff, err error) {
	old, err = s.editor.Lines(s.part)
	unclaimed := func(line string) bool { return s.shared[s.digest(line)] && !s.mine[s.digest(line)] }
	switch {
	case s.absent:
		d = textfile.Presence(resource.Absent, len(old) > 0)
	case len(old) > 0 && !slices.Equal(old, s.rewrite(old)):
		differs(&d, old)
	case len(old) == 0 || slices.ContainsFunc(s.stated, unclaimed):
		d = textfile.Presence(resource.Present, false)
	}

	return old, d, err
}

// apply claims lines before it writes them, and drops claims after it has removed their lines.
func (s *set) apply(ctx context.Context, old []string) error {
	var claims, added []string
	missing := s.missing(old)
	for _, line := range s.stated {
		switch sum := s.digest(line); {
		case s.absent:
		case s.mine[sum]:
			claims = append(claims, s.owner+sum)
		case s.shared[sum] || slices.Contains(missing, line):
			added = append(added, s.owner+sum)
		case s.mine[foundMark+sum]:
			claims = append(claims, s.owner+foundMark+sum)
		case s.protects:
			added = append(added, s.owner+foundMark+sum)
		}
	}

	if s.mine[s.block] {
		claims = append(claims, s.owner+s.block)
	} else if s.block != "" {
		added = append(added, s.owner+s.block)
	}

	if len(added) > 0 {
		if err := s.editor.Edit(ctx, s.claims, func(old []string) []string { return append(old, added...) }); err != nil {
			return err
		}
	}

	err := s.editor.Edit(ctx, s.part, s.rewrite)
	if _, refused := errors.AsType[*resource.ExitError](err); refused {
		return errors.Join(err, s.editor.Edit(ctx, s.claims, func(all []string) []string {
			return all[:min(len(s.mine), len(all))]
		}))
	}

	if err != nil || len(claims) == len(s.mine) {
		return err
	}

	return s.editor.Set(ctx, s.claims, append(claims, added...)...)
}
