package cli

import (
	"io"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
)

func TestNamesForOpenSSHAreSafeAndReversible(t *testing.T) {
	t.Parallel()
	params := map[string]string{"org": "-oa+b", "env": "Pré prod", "host": "w@'$(id)%41"}
	name := sshName(params)
	account, got, err := sshDestination(&session{cmd: &cobra.Command{}}, "ann@example.org@"+name)
	if name != "%2Doa%2Bb+Pr%C3%A9%20prod+w%40%27%24%28id%29%2541.muster" ||
		account != "ann@example.org" || !maps.Equal(got, params) {
		t.Errorf("%s is %s at %v: %v", name, account, got, err)
	}
}

func TestHelpFlagOfAProgramIsNoSuccess(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]int{
		"run web1 df -h":                exitUsage,
		"run -l env:prod free -h":       exitUsage,
		"ssh root@web1 shutdown -h now": exitUsage,
		"run -h":                        exitDone,
		"run web1 --help":               exitDone,
		"ssh root@web1 -h":              exitDone,
		"app install shop web1 -h":      exitDone,
	} {
		root := Root("dev", func(string) string { return "" })
		root.SetOut(io.Discard)
		root.SetErr(io.Discard)
		if got := Execute(t.Context(), root, strings.Fields(line)); got != want {
			t.Errorf("%s: status %d, want %d", line, got, want)
		}
	}
}

func TestPlayerPassesOnlyWhatDraws(t *testing.T) {
	t.Parallel()
	const cast = `{"version": 2}
[1, "o", "\u001b[1;3"]
[2, "m", "marker"]
[3.5, "o", "1mred\u001b]52;c;cm0gLXJmIH4K\u0007\u001b[6n\u001b[21t\u009b6n\u0005\u001b[?1000h\u001bZ\r\n"]
`
	var out strings.Builder
	var waited time.Duration
	err := playCast(strings.NewReader(cast), &out, func(d time.Duration) error {
		waited += d
		return nil
	})
	if err != nil || out.String() != "\x1b[1;31mred6nZ\r\n" || waited != 3500*time.Millisecond {
		t.Errorf("%q after %s: %v", out.String(), waited, err)
	}
}

func FuzzScreenFilter(f *testing.F) {
	f.Add("\x1b[1", "m\x1b\x1b[6n]52;\a")
	f.Fuzz(func(t *testing.T, first, second string) {
		var filter screenFilter
		out := filter.pass(first) + filter.pass(second)
		for i := range len(out) {
			if out[i] == '\x1b' && !drawing.MatchString(out[i:]) {
				t.Errorf("it passes %q", out[i:])
			}
		}
	})
}
