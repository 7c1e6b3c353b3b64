package services

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/sys"
)

const sampleScript = "#!/bin/sh\nNAME=web\nDAEMON=/usr/sbin/${NAME}d\nPIDFILE=\"/var/run/$NAME.pid\"\ncat $UNKNOWN/other.pid\n"

func TestScriptNamesItsDaemonThroughVariables(t *testing.T) {
	var s script
	s.parse(sampleScript)
	if s.daemon != "webd" || !slices.Equal(s.pidFiles, []string{"/var/run/web.pid"}) {
		t.Errorf("parsed %+v", s)
	}
}

func TestTransitionIsRecognizedByCommandLine(t *testing.T) {
	for line, want := range map[string]transition{
		"/bin/sh /etc/init.d/web restart":    {script: true},
		"/bin/sh -e /etc/rc2.d/S01web start": {script: true},
		"/bin/sh /etc/init.d/rc 2":           {runlevel: true},
		"/sbin/openrc default":               {runlevel: true},
		"/bin/sh /etc/init.d/web status":     {},
		"/usr/sbin/web start":                {},
		"vi /etc/init.d/rc":                  {},
	} {
		if got := parseTransition("web", strings.ReplaceAll(line+" ", " ", "\x00")); got != want {
			t.Errorf("%s: %+v, want %+v", line, got, want)
		}
	}
}

func FuzzScript(f *testing.F) {
	f.Add(sampleScript)
	f.Fuzz(func(t *testing.T, text string) {
		var s script
		s.parse(text)
		parseTransition("web", text)
		for _, name := range s.pidFiles {
			if err := sys.CheckPath(name); err != nil {
				t.Error(err)
			}
		}
	})
}
