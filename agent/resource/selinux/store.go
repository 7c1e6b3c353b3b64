package selinux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// store holds the local changes to the policy. It is read directly, and changed through semanage.
type store struct{ sys *sys.Machine }

// lines returns the lines of one of the store's files, without comments.
func (s store) lines(file string) (lines []string, err error) {
	text, err := os.ReadFile(path.Join(s.sys.SELinux().StoreDir(), file))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}

	return lines, nil
}

// readType returns the type in the line of a file that consists of the words in key and a label.
func (s store) readType(file string, key ...string) (setting, error) {
	lines, err := s.lines(file)
	for _, line := range lines {
		words := strings.Fields(line)
		if last := len(words) - 1; slices.Equal(words[:last], key) {
			return setting{Stored: cmp.Or(sys.LabelType(words[last]), words[last])}, nil // the label may be <<none>>
		}
	}

	return setting{}, err
}

// semanage runs semanage with input on its standard input.
func (s store) semanage(ctx context.Context, input string, args ...string) error {
	err := s.run(ctx, input, append([]string{"semanage"}, args...)...)
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New("semanage is not installed; add the package policycoreutils-python-utils to the application")
	}

	return err
}

// run runs a program that finishes even if the agent dies. Otherwise the store could have a rule that the kernel lacks,
// or a directory could be relabeled only in part.
func (s store) run(ctx context.Context, input string, argv ...string) error {
	result, err := s.sys.Run(ctx, sys.Command{Argv: argv, Stdin: []byte(input), Limit: 8 << 10, OutlivesAgent: true})
	if err == nil && result.ExitCode != 0 {
		return fmt.Errorf("%s %w", argv[0], &resource.ExitError{Code: result.ExitCode, Stderr: result.Stderr})
	}

	return err
}
