package notify_test

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
)

// Long values are cut, and passwords in URLs masked before that.
func TestShownValue(t *testing.T) {
	long := strings.Repeat("x", 1000)
	cut := func(head string, n int) string {
		b, _ := json.Marshal(head + "... (" + strconv.Itoa(n) + " bytes)")
		return string(b)
	}

	for _, c := range []struct{ value, want string }{
		{`"short"`, `"short"`},
		{`""`, `""`},
		{`null`, `null`},
		{`"http://me:hidden@host/"`, `"http://me:********@host/"`},
		{`"` + long + `"`, cut(`"`+long[:255], 1002)},
		{`"` + strings.Repeat("ü", 400) + `"`, cut(`"`+strings.Repeat("ü", 127), 802)},
		// The password lies across the cut, or just before it: it is masked first.
		{`"` + long[:230] + `http://me:hiddenhiddenhidden@host/` + long + `"`,
			cut(`"`+long[:230]+`http://me:********@host/`+"x", 1000+230+26)},
		{`"` + long[:250] + `http://me:hiddenhiddenhidden@host/` + long + `"`, cut(`"`+long[:250]+`http:`, 1000+250+26)},
	} {
		if got := string(notify.ShownValue(json.RawMessage(c.value), false)); got != c.want {
			t.Errorf("%.60s is shown as %s in place of %s", c.value, got, c.want)
		}

		if got := string(notify.ShownValue(json.RawMessage(c.value), true)); len(c.value) > 4 && got != lookup.Mask {
			t.Errorf("%.60s is shown as %s where it is secret", c.value, got)
		}
	}
}
