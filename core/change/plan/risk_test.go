package plan

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestRiskyIsValidatedAndInherited(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ application, file, want string }{
		{`null`, `null`, "warning: a mistake in /etc/ssh/sshd_config"},
		{`true`, `false`, "warning"},
		{`false`, `{}`, "reconnect within 60 s"},
		{`{"timeout":9,"check":["a"]}`, `true`, "`a` passes within 9 s"},
		{`{"timeout":9,"check":["a"]}`, `{"check":["b"]}`, "reconnect and `b` passes within 9 s"},
		{`{"chek":["a"]}`, `null`, "risky must be true, false"},
		{`null`, `"yes"`, "risky must be true, false"},
		{`null`, `{"timeout":1}`, "specify 5 to 3600 seconds"},
		{`null`, `{"undo":["ip link"]}`, "risky.undo must begin with"},
	} {
		text := fmt.Appendf(nil, `{"name":"a","risky":%s,"files":[{"name":"f","path":"/etc/ssh/sshd_config","risky":%s}]}`,
			c.application, c.file)
		app, err := model.Merge(model.Application{}, text)
		if err == nil {
			app, err = model.Merge(app, []byte("{}")) // as it is stored and read again
		}

		if err == nil {
			err = app.Validate()
		}

		got := fmt.Sprint(err)
		if err == nil {
			got = describeRisk([]model.Task{{Resource: app.Files[0].Path, Risky: RiskyOf(&app, &app.Files[0])}})
		}

		if !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", text, got, c.want)
		}
	}
}
