package entries

import (
	"os/exec"
	"testing"
)

const shellPort = `{"path":"/f","key":"PORT","value":"8080"}`

func TestShellReadsTheDeclaredValue(t *testing.T) {
	for _, content := range []string{
		"[ -f /etc/shop.env ] && . /etc/shop.env\nPORT=80\n",
		"[[ -f /etc/shop.env ]] && . /etc/shop.env\nPORT=80\n",
		"[ ! -r /nothing ] || . /nothing\nPORT=80\n",
		"[ a = b ] && echo\nPORT=80\n",
		"[ \"$A\" = b ] && echo\n[ -z \"$PORT\" ] && PORT=80\n",
		"if [ -n \"$A\" ]; then\n\techo\nelif true; then\n\t:\nfi\nPORT=80\nexport PORT\nOPTIONS=\"-v; PORT=1\" # PORT=2\n",
	} {
		r := newRig(t, content)
		installed := r.Install(t, "ini", "x", shellPort)
		out, err := exec.Command("bash", "-c", `. "$0"; printf %s "$PORT"`, r.root+"/f").CombinedOutput()
		if err != nil || string(out) != "8080" {
			t.Errorf("after editing %q, the shell prints %q (%v)", content, out, err)
		}

		installed.Release(t)
		r.expect(t, content)
	}
}

func TestKeyThatAShellCommandOverridesIsRefused(t *testing.T) {
	for content, line := range map[string]string{
		"PORT=1\nexport PORT=80\n":                 "line 2",
		"PORT=1\n[ -d /etc ] && PORT=80\n":         "line 2",
		"PORT=1\nA=1; PORT=80\n":                   "line 2",
		"PORT=1\nA=1 PORT=80\n":                    "line 2",
		"PORT=1\nPORT+=0\n":                        "line 2",
		"PORT=1\nif true; then unset PORT; fi\n":   "line 2",
		"if [ -n \"$A\" ]; then\n  PORT=80\nfi\n":  "line 2",
		"A=1\n[ -n \"$B\" ] && {\nPORT=80\n}\n":    "line 3",
		"case $A in\na)\nPORT=80\n;;\nesac\nB=1\n": "line 3",
	} {
		r := newRig(t, content)
		r.Refuse(t, "ini", shellPort, "because of "+line+" of /f")
		r.expect(t, content)
	}

	newRig(t, "PORT=1\ntrue && PORT=2\n").Refuse(t, "ini", `{"path":"/f","key":"PORT","ensure":"absent"}`, "line 2 of /f")
}

func TestHeadingWithSpacesIsNotAShellTest(t *testing.T) {
	r := newRig(t, "[ req ] # requests\nPORT = 1\n")
	r.Install(t, "ini", "x", `{"path":"/f","section":"req","key":"PORT","value":"2"}`)
	r.expect(t, "[ req ] # requests\nPORT = 2\n")
}
