package api

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

// By default, HAProxy answers 502 to a response with more than 101 header fields, or 15 KiB of them.
func TestWarningsFitThroughAProxy(t *testing.T) {
	t.Parallel()
	for _, length := range []int{1, 500, 50_000} {
		c := &call{outcome: outcome{header: http.Header{}}}
		for i := range 200 {
			c.addWarnings([]string{fmt.Sprint(i, strings.Repeat("x", length))})
		}

		var sent strings.Builder
		if err := c.header.Write(&sent); err != nil {
			t.Fatal(err)
		}

		warnings := c.header.Values(spec.HeaderWarning)
		if len(warnings) > 60 || sent.Len() > 10<<10 {
			t.Errorf("the header has %d warnings in %d bytes", len(warnings), sent.Len())
		}

		if !strings.HasPrefix(warnings[0], "0x") || !strings.Contains(sent.String(), "there are more warnings") {
			t.Errorf("the header must have the first warning, and say that others are missing: %.40q", warnings)
		}
	}
}
