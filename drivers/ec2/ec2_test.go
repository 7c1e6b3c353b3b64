package ec2

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/limits"
)

// callWith returns a call with keys, a region, and pairs of key and value.
func callWith(pairs ...string) drivers.Call {
	c := drivers.Call{
		Key:      "K",
		Owner:    drivers.Owner{Organization: "acme"},
		Reach:    drivers.Reach{Local: true},
		Settings: map[string]json.RawMessage{},
	}

	for pairs = append([]string{keyAccess, "AKIA", keySecret, "secret", keyRegion, "eu-west-1"},
		pairs...); len(pairs) > 1; pairs = pairs[2:] {
		c.Settings[pairs[0]] = model.ToJSON(pairs[1])
	}

	return c
}

func TestSettingsThatAreWrongByThemselvesAreNamed(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "of-the-node")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "of-the-node")
	for _, pair := range [][]string{
		{keyAccess, ""}, {keyAccess, "a\nb"}, {keySecret, ""}, {keyRegion, "eu-west-1.example.org/"}, {keyRegion, "Europe"},
		{keyZone, "us-east-1a"}, {keyZone, "a"}, {keyEndpoint, "file:///etc/passwd"},
		{keyEndpoint, "https://u:p@example.org"},
	} {
		if got := New().Test(t.Context(), callWith(pair...)); len(got) != 1 || got[0].Setting != pair[0] || got[0].Temporary {
			t.Errorf("%q: %v", pair, got)
		}
	}
}

func TestEndpointFollowsFromTheZone(t *testing.T) {
	t.Parallel()
	for zone, want := range map[string]string{
		"eu-west-1a":       "eu-west-1.amazonaws.com",
		"us-gov-west-1b":   "us-gov-west-1.amazonaws.com",
		"us-west-2-lax-1a": "us-west-2.amazonaws.com",
		"cn-north-1a":      "cn-north-1.amazonaws.com.cn",
	} {
		if s, err := open(callWith(keyRegion, "", keyZone, zone)); err != nil || s.endpoint != "https://ec2."+want+"/" {
			t.Errorf("%s: %s, %v", zone, s.endpoint, err)
		}
	}
}

func TestHostileEndpointNeverMakesAMachineGone(t *testing.T) {
	t.Parallel()
	failure := func(code string) string {
		return "<Response><Errors><Error><Code>" + code + "</Code></Error></Errors></Response>"
	}
	for _, c := range []struct {
		status     int
		body, want string
		final      bool
	}{
		{200, "<html>private page</html>", "not from EC2", true},
		{200, "<DescribeInstancesResponse><reservationSet>", "not from EC2", false},
		{302, "", "status 302", true},
		{502, "private page", "status 502", false},
		{503, failure("RequestLimitExceeded"), "RequestLimitExceeded", false},
		{400, failure("Blocked"), "Blocked", true},
		{200, strings.Repeat(" ", maxResponse+1), "too large", true},
		{200, "<DescribeInstancesResponse><reservationSet>" + strings.Repeat("<item/>", 3*maxItems), "too large", true},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/")
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		}))

		call := callWith(keyEndpoint, server.URL)
		call.Memory = limits.NewShares(64 << 20)
		_, err := New().Status(t.Context(), call)
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) ||
			strings.Contains(text, "private") || drivers.IsFinal(err) != c.final {
			t.Errorf("%d %.50s: %v", c.status, c.body, err)
		}

		if left := call.Memory.Left("acme"); left != 64<<20 {
			t.Errorf("%d bytes of memory are left", left)
		}

		server.Close()
	}
}

func TestConsoleOutputIsNotRepeated(t *testing.T) {
	t.Parallel()
	var lines []string
	for n := range 500 {
		lines = append(lines, fmt.Sprintf("line %d\n", n))
	}

	window := func(from, to int) string { return strings.Join(lines[from:to], "") }
	for _, c := range [][3]string{
		{"", "a", "a"}, {"a", "a", ""}, {"a", "aa", "a"}, {window(0, 400), window(100, 500), window(400, 500)},
		{window(0, 400), "new boot", "new boot"},
	} {
		if got := string(unseen([]byte(c[0]), []byte(c[1]))); got != c[2] {
			t.Errorf("got %.40q, want %.40q", got, c[2])
		}
	}
}

func FuzzResponse(f *testing.F) {
	f.Add(200, "<AResponse><instancesSet><item><instanceId>i-1</instanceId><tagSet><item><key>Name</key></item></tagSet></item></instancesSet></AResponse>")
	f.Add(200, "<AResponse><imagesSet><item><blockDeviceMapping><item><ebs><volumeSize>8</volumeSize></ebs></item></blockDeviceMapping></item></imagesSet></AResponse>")
	f.Add(403, "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>")
	f.Fuzz(func(t *testing.T, status int, body string) {
		s := &session{}
		r, err := s.decode("A", status, []byte(body))
		if err != nil {
			if len(err.Error()) > 4096 {
				t.Errorf("the error has %d bytes", len(err.Error()))
			}

			return
		}

		for _, i := range r.instances() {
			if m := s.machine(i); len(m.Handle) > 4096 || m.State == "" {
				t.Errorf("%+v", m)
			}
		}

		for _, im := range r.Images {
			_, _ = im.diskParameters(options{gibibytes: 8}) // it must not panic
		}
	})
}
