package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/term"
)

// style is the parameter of an ANSI escape sequence.
type style string

const (
	plain style = "0"
	bold  style = "1"
	red   style = "31"
	green style = "32"
	cyan  style = "36"
)

func supportsColor(out io.Writer) bool {
	file, ok := out.(*os.File)
	return ok && term.IsTerminal(int(file.Fd())) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
}

func (d *demo) paint(s style, text string) string {
	if !d.hasColor {
		return text
	}

	return "\x1b[" + string(s) + "m" + text + "\x1b[0m"
}

// print prints indented lines below the title of a step.
func (d *demo) print(s style, text string) {
	for line := range strings.Lines(text) {
		fmt.Fprintln(d.out, "   "+d.paint(s, strings.TrimRight(line, "\n")))
	}
}

// The lines to show of a command's output.
const (
	allLines     = `.+`
	diffLines    = `^[-+ ].*`
	rolloutLines = `^(  web\d |Done in |Failed after ).*`
)

// printExcerpt prints the lines of a command's output that match a pattern.
func (d *demo) printExcerpt(output, pattern string) {
	d.print(plain, strings.Join(regexp.MustCompile("(?m)"+pattern).FindAllString(output, -1), "\n"))
}

// show is like shell, but prints the command and an excerpt of its output.
func (d *demo) show(ctx context.Context, line string, status int, pattern string) error {
	d.print(cyan, "$ "+line)
	output, err := d.shell(ctx, line, status)
	if err != nil {
		return err
	}

	d.printExcerpt(output, pattern)
	return nil
}

// shell runs one command in the demonstration's directory, and returns its output. It must exit with the given status.
func (d *demo) shell(ctx context.Context, line string, status int) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, d.waitTimeout)
	defer cancel()

	// With exec, canceling the context kills the command itself, and not only its shell.
	cmd := exec.CommandContext(ctx, "sh", "-c", ". ./login.sh && exec "+line)
	cmd.Dir = d.dir
	cmd.Env = []string{"HOME=" + d.dir, "PATH=" + os.Getenv("PATH")} // the user's own logins have no effect
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		return "", fmt.Errorf("%s: %w\n%s", line, cmp.Or(ctx.Err(), err), output)
	}

	if code := cmd.ProcessState.ExitCode(); code != status {
		return "", fmt.Errorf("%s exited with status %d, expected %d:\n%s", line, code, status, output)
	}

	return string(output), nil
}

// writeLogin writes login.sh, which lets a shell use the cluster through any of its nodes.
func (d *demo) writeLogin() error {
	var servers []string
	for _, n := range d.site.Nodes {
		servers = append(servers, n.API())
	}

	script := fmt.Sprintf(`export PATH=%s:"$PATH"
export MUSTER_SERVER=%s MUSTER_ORG=%s
export MUSTER_USER=admin MUSTER_PASSWORD_FILE=%s
`, quote(d.bin), strings.Join(servers, ","), d.site.Org, quote(d.site.AdminPasswordFile()))
	return os.WriteFile(filepath.Join(d.dir, "login.sh"), []byte(script), 0o600)
}

// quote returns a string as one word for the shell.
func quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
