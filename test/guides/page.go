// Package guides runs the commands of documentation pages against the built programs, and compares their output with
// what the pages show. DESIGN.md describes how to write such a page.
package guides

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/test/pages"
)

// page is what a test needs to know about a Markdown file.
type page struct {
	steps    []step
	messages []message
	guests   []string // names of the guests to boot
	packages []string // Debian packages that the guests can install
	conda    []string // programs from scripts/setup-lab --conda that the shell of a page with guests needs
	domain   string   // the name for which a CA finds the last guest

	needsContainers bool // the guests run Debian 13, and can pull the images of guest.BootShopRegistry
	needsHypervisor bool // the shell runs on a machine with libvirt
}

// needsLab reports whether the page needs root and more than the built programs.
func (p page) needsLab() bool { return len(p.guests) > 0 || p.needsHypervisor }

type stepKind int

const (
	hiddenScript stepKind = iota // in a comment
	shownScript                  // a block whose output is not shown
	transcript                   // a block of commands with their output
	wholeFile
	partOfFile
)

// step is a code block or a hidden script.
type step struct {
	options
	kind     stepKind
	line     int
	text     string    // of a script or file
	path     string    // of a file
	commands []command // of a transcript
}

// options are the comments above a code block.
type options struct {
	skipReason string
	hosts      []string
	exitStatus int
	answers    []answer
	retry      bool
	unordered  bool
	pipe       bool
}

// answer is a line to type when a command prints a prompt.
type answer struct{ prompt, text string }

// command is a command of a transcript.
type command struct {
	text       string
	output     []string
	outputLine int // where the output starts, or would start
}

// message is an error message that a page uses as a heading.
type message struct {
	line       int
	text       string
	skipReason string
}

// element is a comment, a message or a code block, before it is related to its neighbors.
type element struct {
	line    int
	comment string
	message string
	block   *pages.Block
}

// parsePage returns the steps of a page in their order. Its errors start with a line number.
func parsePage(text string) (page, error) {
	elements, err := findElements(text)
	if err != nil {
		return page{}, err
	}

	var p page
	var pending []element // options that wait for their block
	for i, e := range elements {
		word, rest, _ := strings.Cut(strings.TrimSpace(e.comment), " ")
		reason, isSkip := strings.CutPrefix(e.comment, " skip because ")
		followsMessage := i > 0 && elements[i-1].message != "" && e.line-elements[i-1].line <= 2
		switch {
		case e.block != nil:
			err = p.addBlock(*e.block, pending)
			pending = nil
		case e.message != "":
			p.messages = append(p.messages, message{line: e.line, text: e.message})
		case isSkip && followsMessage:
			p.messages[len(p.messages)-1].skipReason = strings.TrimSpace(reason)
		case strings.HasPrefix(e.comment, "\n"):
			p.steps = append(p.steps, step{kind: hiddenScript, line: e.line, text: e.comment})
		case word == "guests":
			p.guests = append(p.guests, strings.Fields(rest)...)
		case word == "conda":
			p.conda = append(p.conda, strings.Fields(rest)...)
		case word == "containers":
			p.needsContainers = true
		case word == "certificate":
			p.domain = rest
		case word == "hypervisor":
			p.needsHypervisor = true
		case word == "packages":
			p.packages = append(p.packages, strings.Fields(rest)...)
		default:
			pending = append(pending, e)
		}

		if err != nil {
			return page{}, err
		}
	}

	if len(pending) > 0 {
		return page{}, fmt.Errorf("%d: no code block follows this option", pending[0].line)
	}

	return p, nil
}

func findElements(text string) ([]element, error) {
	blocks, err := pages.Parse(text)
	if err != nil {
		return nil, err
	}

	var all []element
	for _, b := range blocks {
		all = append(all, element{line: b.Line, block: &b})
	}

	lineAt := func(offset int) int { return 1 + strings.Count(text[:offset], "\n") }
	for _, m := range regexp.MustCompile(`(?ms)^<!-- test:(.*?)-->`).FindAllStringSubmatchIndex(text, -1) {
		all = append(all, element{line: lineAt(m[0]), comment: text[m[2]:m[3]]})
	}

	if start := strings.Index(text, "\n## Troubleshooting\n"); start >= 0 {
		for _, m := range regexp.MustCompile("(?m)^### `(.+)`$").FindAllStringSubmatchIndex(text[start:], -1) {
			all = append(all, element{line: lineAt(start + m[0]), message: text[start+m[2] : start+m[3]]})
		}
	}

	slices.SortFunc(all, func(a, b element) int { return cmp.Compare(a.line, b.line) })
	return all, nil
}

// addBlock adds the step for a code block, unless the block is only there to be read.
func (p *page) addBlock(b pages.Block, comments []element) error {
	s := step{line: b.Line, text: b.Text}
	for _, c := range comments {
		if err := s.set(strings.TrimSpace(c.comment)); err != nil {
			return fmt.Errorf("%d: %w", c.line, err)
		}
	}

	path, isPart := b.Path()
	switch {
	case b.Kind == "console":
		commands, err := parseTranscript(b)
		if err != nil {
			return fmt.Errorf("%d: %w", b.Line, err)
		}

		s.kind = transcript
		s.commands = commands
	case b.Kind == "sh":
		s.kind = shownScript
	case isPart:
		s.kind = partOfFile
		s.path = path
	case path != "":
		s.kind = wholeFile
		s.path = path
	case len(comments) > 0:
		return fmt.Errorf("%d: this block has options, but it is neither commands nor a file", b.Line)
	default:
		return nil
	}

	p.steps = append(p.steps, s)
	return nil
}

// set records the option of one comment.
func (o *options) set(comment string) error {
	var err error
	switch word, rest, _ := strings.Cut(comment, " "); word {
	case "skip":
		reason, found := strings.CutPrefix(rest, "because ")
		if !found {
			return errors.New(`say why the block is not run: "skip because REASON"`)
		}

		o.skipReason = reason
	case "on":
		o.hosts = strings.Fields(rest)
	case "exit":
		o.exitStatus, err = strconv.Atoi(rest)
	case "answer":
		prompt, text, found := strings.Cut(rest, " => ")
		if !found {
			return errors.New(`write "answer PROMPT => TEXT"`)
		}

		o.answers = append(o.answers, answer{prompt: prompt, text: text})
	case "retry":
		o.retry = true
	case "unordered":
		o.unordered = true
	case "pipe":
		o.pipe = true
	default:
		return fmt.Errorf("unknown option %q: see test/guides/DESIGN.md", word)
	}

	return err
}

func parseTranscript(b pages.Block) ([]command, error) {
	if !strings.HasPrefix(b.Text, "$ ") {
		return nil, errors.New(`a console block must start with "$ "`)
	}

	var all []command
	lines := strings.Split(strings.TrimSuffix(b.Text, "\n"), "\n")
	for i := 0; i < len(lines); i++ {
		text, isCommand := strings.CutPrefix(lines[i], "$ ")
		if !isCommand {
			last := &all[len(all)-1]
			last.output = append(last.output, lines[i])
			continue
		}

		for i+1 < len(lines) && isUnfinished(text) {
			i++
			text += "\n" + lines[i]
		}

		all = append(all, command{text: text, outputLine: b.Line + i + 2})
	}

	return all, nil
}

// isUnfinished reports whether a command continues on the next line.
func isUnfinished(command string) bool {
	inHereDocument := strings.Contains(command, "<<'END'") && !strings.HasSuffix(command, "\nEND")
	return inHereDocument || strings.HasSuffix(command, `\`)
}
