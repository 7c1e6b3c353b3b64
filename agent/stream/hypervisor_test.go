package stream_test

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

func TestHypervisorRefusesWhatItsURIDoesNotOffer(t *testing.T) {
	var h stream.Hypervisor
	serve := func(params string) error {
		return h.Serve(t.Context(), stream.Call{Request: wire.StreamRequest{Params: []byte(params)}})
	}
	if r, ok := errors.AsType[*stream.Refusal](serve(`{}`)); !ok || r.Code != wire.RefusedForbidden {
		t.Errorf("without a hypervisor: %v", r)
	}

	for _, uri := range []string{
		"", "true", "qemu+ssh://host/system", "qemu://host/system", "qemu:///session", "xen:///system",
		"qemu:///system?socket=here", "qemu:///system?x=1",
	} {
		if h.Set(uri) == nil {
			t.Errorf("%q is accepted", uri)
		}
	}

	if err := h.Set("qemu:///system?socket=" + t.TempDir() + "/none"); err != nil {
		t.Fatal(err)
	}

	for params, want := range map[string]string{
		`{}`:              "check that libvirtd runs",
		`{"vncPort": 22}`: "neither",
		`[`:               "neither",
	} {
		if err := serve(params); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", params, err)
		}
	}
}

func FuzzHypervisorURI(f *testing.F) {
	f.Add("qemu+unix:///session?socket=/run/user/1000/libvirt/libvirt-sock")
	f.Fuzz(func(t *testing.T, uri string) {
		if new(stream.Hypervisor).Set(uri) != nil {
			return
		}

		if u, err := url.Parse(uri); err != nil || u.Host != "" {
			t.Errorf("%q is accepted, but is not on this machine", uri)
		}
	})
}
