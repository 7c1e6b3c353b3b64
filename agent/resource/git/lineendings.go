package git

import (
	"context"
	"slices"
	"strings"
)

// listUnedited returns the files that status, the output of git status, reports as modified although nobody has edited
// them. That happens to files that were committed before .gitattributes asked for other line endings or a filter. It
// finds them by hashing the files without filters.
func (r repository) listUnedited(ctx context.Context, status string) (unedited map[string]bool, err error) {
	var names []string
	objects := map[string]string{}
	for line := range strings.SplitSeq(status, "\x00") {
		// kind, change, submodule, modes in HEAD, index and directory, objects in HEAD and index, name
		f := strings.SplitN(line, " ", 9)
		isUnstagedChange := len(f) == 9 && f[0] == "1" && f[1] == ".M"
		if isUnstagedChange && f[4] == f[5] && strings.HasPrefix(f[5], "100") { // a regular file with an unchanged mode
			names = append(names, f[8])
			objects[f[8]] = f[7]
		}
	}

	unedited = map[string]bool{}
	for batch := range slices.Chunk(names, 200) {
		out, err := r.git(ctx, append([]string{"hash-object", "--no-filters", "--"}, batch...)...)
		if err != nil {
			return nil, err
		}

		var others []string
		for i, object := range strings.SplitN(out, "\n", len(batch)) {
			if object == objects[batch[i]] {
				unedited[batch[i]] = true
			} else {
				others = append(others, ":(literal)"+batch[i])
			}
		}

		if err := r.addConverted(ctx, others, unedited); err != nil {
			return nil, err
		}
	}

	return unedited, nil
}

// addConverted adds the files that were committed with mixed line ends, and differ only in that the checkout has made
// all of them CR LF.
func (r repository) addConverted(ctx context.Context, pathspecs []string, unedited map[string]bool) error {
	if len(pathspecs) == 0 {
		return nil
	}

	out, err := r.git(ctx, append([]string{"ls-files", "--eol", "-z", "--"}, pathspecs...)...)
	for line := range strings.SplitSeq(out, "\x00") {
		ends, name, _ := strings.Cut(line, "\t")
		if !strings.HasPrefix(ends, "i/mixed w/crlf") || !strings.Contains(ends, "eol=crlf") {
			continue
		}

		patch, err := r.git(ctx, "diff-files", "--patch", "--ignore-cr-at-eol", "--no-ext-diff",
			"--no-textconv", "--text", "--", ":(literal)"+name)
		if err != nil {
			return err
		}

		if !strings.Contains(patch, "\n@@") {
			unedited[name] = true
		}
	}

	return err
}
