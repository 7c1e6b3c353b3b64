package pages

import (
	"regexp"
	"slices"
	"strings"
)

// CommandLines returns the muster commands in the indented lines of some help, without comments and redirections.
func CommandLines(text string) (all []string) {
	token := regexp.MustCompile(`(?:'[^']*'|"[^"]*"|[^\s'"])+`)
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "  ") {
			continue
		}

		var command []string
		for _, word := range append(token.FindAllString(line, -1), "#") {
			if !slices.Contains([]string{"#", "|", "||", "&&", "<", "3<", ">", ">>"}, word) {
				command = append(command, word)
				continue
			}

			if len(command) > 0 && command[0] == "muster" {
				all = append(all, strings.Join(command, " "))
			}

			if word == "#" {
				break
			}

			command = nil
		}
	}

	return all
}
