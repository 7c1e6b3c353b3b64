package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// tool is a configuration management tool, together with the files that it manages and its measured times.
type tool struct {
	name  string
	files fileSet
	apply func(ctx context.Context) error
	every int               // the tool runs only in every n-th round
	times map[int][]float64 // in milliseconds, by the number of damaged files
}

// describer writes a tool's configuration for the files to dir, and returns the command line that applies it.
type describer func(dir string, files fileSet) (argv []string, err error)

// commandTool returns a tool that is a fresh process each time. Its files exist already.
func commandTool(r *run, name string, count int, describe describer) (*tool, error) {
	dir := filepath.Join(r.dir, name+"-input")
	files, err := newFileSet(filepath.Join(r.dir, name), count)
	if err := errors.Join(err, files.write(), os.Mkdir(dir, 0o700)); err != nil {
		return nil, err
	}

	argv, err := describe(dir, files)
	return &tool{
		name:  name,
		files: files,
		every: 1,
		times: map[int][]float64{},
		apply: func(ctx context.Context) error {
			cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
			if out, err := cmd.CombinedOutput(); err != nil && cmd.ProcessState.ExitCode() != 2 { // 2: it changed something
				return fmt.Errorf("%w\n%s", err, out)
			}

			return nil
		},
	}, err
}

// writeSources writes the contents of files to the directory "files" in dir.
func writeSources(dir string, files fileSet) (fileSet, error) {
	sources, err := newFileSet(filepath.Join(dir, "files"), files.count)
	return sources, errors.Join(err, sources.write())
}

func (r *run) describeForAgent(dir string, files fileSet) ([]string, error) {
	_, err := writeSources(dir, files)
	return []string{filepath.Join(r.bin, "muster-agent"), "apply", dir, "--state", filepath.Join(dir, "state")},
		errors.Join(err,
			os.WriteFile(filepath.Join(dir, "definition.json"), model.ToJSON(files.application("many", 0, files.count)), 0o600))
}

func describeForPuppet(dir string, files fileSet) ([]string, error) {
	sources, err := writeSources(dir, files)
	var text []byte
	for i := range files.count {
		text = fmt.Appendf(text, "file { '%s': ensure => file, content => file('%s'), owner => '%s', group => '%s', "+
			"mode => '0644', backup => false }\n",
			files.path(i), sources.path(i), files.owner, files.group)
	}

	manifest := filepath.Join(dir, "site.pp")
	argv := []string{"puppet", "apply", "--detailed-exitcodes", "--no-report"}
	for _, name := range strings.Fields("confdir codedir vardir logdir rundir ssldir publicdir") {
		argv = append(argv, "--"+name, filepath.Join(dir, name))
	}

	return append(argv, manifest), errors.Join(err, os.WriteFile(manifest, text, 0o600))
}

func describeForCFEngine(dir string, files fileSet) ([]string, error) {
	validator, err := exec.LookPath("cf-promises")
	if err != nil {
		return nil, err
	}

	sources, err := writeSources(dir, files)
	text := fmt.Appendf(nil, `body common control { bundlesequence => { "main" }; }
body perms described { mode => "644"; owners => { "%s" }; groups => { "%s" }; rxdirs => "false"; }
body copy_from by_digest(from) { source => "$(from)"; compare => "digest"; copy_backup => "false"; }
bundle agent main { files:
`, files.owner, files.group)
	for i := range files.count {
		text = fmt.Appendf(text, "%q copy_from => by_digest(%q), perms => described;\n", files.path(i), sources.path(i))
	}

	// A policy in its default place is validated once, others before each run.
	return []string{"env", "CFENGINE_TEST_OVERRIDE_WORKDIR=" + dir, "cf-agent", "--no-lock"}, errors.Join(err,
		os.Mkdir(filepath.Join(dir, "bin"), 0o700), os.Symlink(validator, filepath.Join(dir, "bin", "cf-promises")),
		os.Mkdir(filepath.Join(dir, "inputs"), 0o700),
		os.WriteFile(filepath.Join(dir, "inputs", "promises.cf"), append(text, "}\n"...), 0o600))
}
