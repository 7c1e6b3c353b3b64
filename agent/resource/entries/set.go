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

// lineSet is the lines of a resource whose id does not say which lines it owns. Ownership is instead recorded as claims
// in a note, one for each resource and line digest. That way a line is removed when its resource declares a different
// one, and a line that two resources declare stays until both are gone.
type lineSet struct {
	editor   *textfile.Editor
	part     textfile.Part
	declared []string // the declared lines
	absent   bool
	unique   bool                             // duplicates of a declared line are removed
	protects bool                             // other resources must not replace declared lines that already existed
	identity func(line string) string         // returns the same string for two forms of one entry
	same     func(declared, line string) bool // reports whether line can stay in its current form
	replaces func(line string) bool           // selects additional lines to replace
	region   func(lines []string) region      // where the lines must be; nil means anywhere
	moves    bool                             // the first declared line is in the wrong place

	// block is a claim that names the block which the lines are in, or "". Resources in different blocks share no line.
	block string

	owner        string // the prefix of this resource's claims
	claims       textfile.Part
	index        map[string]int  // position of each declared line, by digest
	mine, shared map[string]bool // the digests that this resource claims, and that others claim
}

// foundMark is the prefix of a claim on a line that a resource declares but did not add.
const foundMark = "found:"

// blockMark is the prefix of lineSet.block.
const blockMark = "block:"

func digest(text string) string { return fmt.Sprintf("%.16x", sha256.Sum256([]byte(text))) }

func (s *lineSet) digest(line string) string { return digest(s.identity(line)) }

// load reads the claims into s.mine and s.shared, and makes s.part select the resource's lines. A claim records that a
// resource owns a line, as "RESOURCE-DIGEST LINE-DIGEST" in a private file of the agent. Resources whose ids are equal
// up to the first # share that file. Claims of resources in another block (section) of the edited file are ignored.
func (s *lineSet) load(id string) error {
	scope, _, _ := strings.Cut(id, "#")
	s.owner = digest(id) + " "
	s.claims = textfile.AllLines("claims-" + digest(scope))
	s.claims.Private = true
	s.claims.Disposable = true
	s.claims.Perm = 0o600
	all, err := s.editor.Lines(s.claims)

	// The claims of all resources were just read. Later edits must touch only this resource's.
	s.claims.Select = textfile.Where(func(line string) bool { return strings.HasPrefix(line, s.owner) })
	s.index = map[string]int{}
	s.mine = map[string]bool{}
	s.shared = map[string]bool{}
	elsewhere := map[string]bool{}

	// A resource inside a block has an extra claim that names the block.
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

	for i, line := range s.declared {
		s.index[s.digest(line)] = i
	}

	s.part.Select = s.where(func(line string) bool { return s.selects(line, true) })
	return err
}

// where is like textfile.Where, but leaves out the lines of other blocks.
func (s *lineSet) where(selected func(line string) bool) func([]string) []int {
	return func(lines []string) []int {
		indexes := textfile.Where(selected)(lines)
		if s.region == nil {
			return indexes
		}

		r := s.region(lines)
		return slices.DeleteFunc(indexes, func(i int) bool { return r.block && !r.contains(i) })
	}
}

// selects reports whether a line belongs to the resource: it is declared, or no other resource has added it and this
// one has added or replaces it. With spareFound, lines that other resources declare but found in place are not
// replaced.
func (s *lineSet) selects(line string, spareFound bool) bool {
	sum := s.digest(line)
	_, declared := s.index[sum]
	spared := spareFound && s.shared[foundMark+sum]
	return declared || (!s.shared[sum] && (s.mine[sum] || (s.replaces(line) && !spared)))
}

// parts returns what a release restores, which excludes the lines that others claim.
func (s *lineSet) parts() []textfile.Part {
	own := s.part
	own.Select = s.where(func(line string) bool { return s.selects(line, false) && !s.shared[s.digest(line)] })
	return []textfile.Part{own, s.claims}
}

// missing returns the declared lines that old does not contain in any form.
func (s *lineSet) missing(old []string) []string {
	found := map[string]bool{}
	for _, line := range old {
		found[s.identity(line)] = true
	}

	return slices.DeleteFunc(slices.Clone(s.declared), func(line string) bool { return found[s.identity(line)] })
}

// rewrite computes the new lines of a resource that manages some lines of a file. old holds the lines that it selects
// now. The result has one replacement for each, where an empty string deletes the line, followed by the lines to add.
// Declared lines stay where they are. Missing lines take the places of lines that are removed, and the rest are
// appended.
func (s *lineSet) rewrite(old []string) (lines []string) {
	// Returning no replacements deletes all the lines.
	if s.absent {
		return nil
	}

	missing := s.missing(old)
	seen := map[int]bool{}
	for _, line := range old {
		i, declared := s.index[s.digest(line)]
		switch {
		case !declared && len(missing) > 0:
			line = missing[0]
			missing = missing[1:]
		case !declared, seen[i] && s.unique: // the line is no longer wanted, or is a duplicate that this resource forbids
			line = ""
		case !s.same(s.declared[i], line): // the same entry in another form, such as an SSH key with other options
			line = s.declared[i]
		}

		seen[i] = seen[i] || declared
		lines = append(lines, line)
	}

	// Move a misplaced line by deleting it and adding it again.
	if i := slices.IndexFunc(lines, func(line string) bool { return line != "" }); s.moves && i >= 0 {
		missing = append(missing, lines[i])
		lines[i] = ""
	}

	return append(lines, missing...)
}

// compare returns the set's current lines and their difference from the declared ones. If there are lines but they are
// wrong, it calls differs to name the attribute. A declared line that only another resource claims counts as missing,
// so that Apply claims it.
func (s *lineSet) compare(differs func(d *resource.Diff, old []string)) (old []string, d resource.Diff, err error) {
	old, err = s.editor.Lines(s.part)
	unclaimed := func(line string) bool { return s.shared[s.digest(line)] && !s.mine[s.digest(line)] }
	switch {
	case s.absent:
		d = textfile.Presence(resource.Absent, len(old) > 0)
	case len(old) > 0 && !slices.Equal(old, s.rewrite(old)):
		differs(&d, old)
	case (len(old) == 0 && len(s.declared) > 0) || slices.ContainsFunc(s.declared, unclaimed):
		d = textfile.Presence(resource.Present, false)
	}

	return old, d, err
}

// apply writes the set's lines and updates its claims. old holds the current lines. New claims are saved before their
// lines are written, and old claims are dropped after their lines are removed, so an interruption never leaves a line
// without its owner.
//
// A claim records in a private file that this resource owns a line, so that the line is removed once no resource
// declares it.
func (s *lineSet) apply(ctx context.Context, old []string) error {
	// A claim is this resource's prefix (s.owner) followed by the digest of a line. s.mine has the digests that this
	// resource already claims, and s.shared those that other resources claim.
	var keptClaims, newClaims []string
	missing := s.missing(old)
	for _, line := range s.declared {
		switch sum := s.digest(line); {
		case s.absent:
		case s.mine[sum]:
			keptClaims = append(keptClaims, s.owner+sum)
		// Own a line that this call adds, and share one that another resource has added.
		case s.shared[sum] || slices.Contains(missing, line):
			newClaims = append(newClaims, s.owner+sum)
		// The line was in the file before. A claim with foundMark protects it from other resources without owning it.
		case s.mine[foundMark+sum]:
			keptClaims = append(keptClaims, s.owner+foundMark+sum)
		case s.protects:
			newClaims = append(newClaims, s.owner+foundMark+sum)
		}
	}

	// If the lines are inside a block, such as an INI section, one more claim names that block.
	if s.mine[s.block] {
		keptClaims = append(keptClaims, s.owner+s.block)
	} else if s.block != "" {
		newClaims = append(newClaims, s.owner+s.block)
	}

	if len(newClaims) > 0 {
		if err := s.editor.Edit(ctx, s.claims, func(old []string) []string { return append(old, newClaims...) }); err != nil {
			return err
		}
	}

	err := s.editor.Edit(ctx, s.part, s.rewrite)
	if _, refused := errors.AsType[*resource.ExitError](err); refused {
		// The validator rejected the edit, so withdraw the claims that were just appended.
		return errors.Join(err, s.editor.Edit(ctx, s.claims, func(all []string) []string {
			return all[:min(len(s.mine), len(all))]
		}))
	}

	// If all earlier claims are kept, there is none to drop.
	if err != nil || len(keptClaims) == len(s.mine) {
		return err
	}

	return s.editor.Set(ctx, s.claims, append(keptClaims, newClaims...)...)
}
