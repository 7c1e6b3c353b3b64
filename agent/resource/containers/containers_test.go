package containers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Whatever passes validation adds exactly one line for each value, and nothing that systemd would expand.
func FuzzQuadlet(f *testing.F) {
	f.Add("a.org/b:1", "1:2", "net", "0.0.0.0:1:2", "/a:/b:ro", "x\nPodmanArgs=--privileged\\", "%n \"$A\"\n[Service]\\")
	f.Add("a.org/b:1", "", "", "0.0.0.0:1:2", "a:/b", "/b/%n\nPodmanArgs=--privileged\\", "")
	f.Fuzz(func(t *testing.T, name, user, network, port, volume, word, health string) {
		want := &resourcetype.Container{
			Image: name, User: user, Network: network, Ports: []string{port}, Volumes: []string{volume},
			Command: []string{word}, Health: health,
		}
		if want.Validate("shop") != nil {
			return
		}

		allowed := strings.Fields("Description StartLimitIntervalSec Restart RestartSec WantedBy ContainerName Image Pull " +
			"RunInit LogDriver EnvironmentFile PodmanArgs Network PublishPort Volume Exec HealthCmd HealthInterval " +
			"HealthTimeout HealthRetries HealthStartPeriod TimeoutStopSec [Unit] [Service] [Install] [Container]")
		img := image{ID: "1", Health: healthCheck{Test: []string{"CMD", word}}, Volumes: []string{word}}
		text := strings.TrimPrefix(newVersion("shop", want, img).Quadlet, header)
		for _, line := range strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' }) {
			key, _, _ := strings.Cut(line, "=")
			at := slices.Index(allowed, key)
			expands := strings.ContainsAny(strings.NewReplacer("%%", "", "$$", "").Replace(line), "%$")
			if at < 0 || expands || strings.HasSuffix(line, `\`) {
				t.Fatalf("the line %q is unexpected in:\n%s", line, text)
			}

			allowed = slices.Delete(allowed, at, at+1)
		}
	})
}

func TestQuadletAvoidsTheTrapsOfPodman(t *testing.T) {
	t.Parallel()
	checked := func(test ...string) image { return image{Health: healthCheck{Test: test, Retries: 7}} }
	database := image{Volumes: []string{"/db/data/"}}
	slow := image{Health: healthCheck{Test: []string{"CMD", "/check"}, StartPeriod: 10 * time.Minute}}
	const defaults = "PodmanArgs=--image-volume=ignore --stop-timeout=90"
	for _, c := range []struct {
		attributes resourcetype.Container
		img        image
		line       string
		isWanted   bool
	}{
		{resourcetype.Container{User: "shop:staff"}, image{}, defaults + " --user=shop:staff", true},
		{resourcetype.Container{Volumes: []string{"a:/db/:U"}}, database, defaults, true},
		{resourcetype.Container{Volumes: []string{"a:/db/data", "b:/d"}}, database, defaults, true},
		{resourcetype.Container{Volumes: []string{"b:/d"}}, database, defaults, false},
		{resourcetype.Container{Quadlet: []string{"StopTimeout=5"}}, image{}, "PodmanArgs=--image-volume=ignore", true},
		{resourcetype.Container{Health: "true"}, slow, "HealthStartPeriod=10m0s", true},
		{resourcetype.Container{StartTimeout: new(5)}, slow, "HealthStartPeriod=5s", true},
		{resourcetype.Container{Command: []string{"sh"}}, image{Entrypoint: []string{"/init"}}, "RunInit=false", true},
		{resourcetype.Container{Command: []string{"sh"}}, image{Command: []string{"/sbin/init"}}, "RunInit=true", true},
		{resourcetype.Container{}, checked("CMD", "/check"), "HealthCmd=CMD /check", true},
		{resourcetype.Container{}, checked("CMD", "/check", "a b"), `HealthCmd=["/check","a b"]`, true},
		{resourcetype.Container{}, checked("CMD-SHELL", "test $A"), `HealthCmd=["CMD-SHELL","test $$A"]`, true},
		{resourcetype.Container{}, checked("CMD", "/check"), "HealthRetries=7", true},
		{resourcetype.Container{}, checked("NONE"), "HealthRetries=7", false},
		{resourcetype.Container{Health: "true"}, checked("CMD", "/check"), `HealthCmd=["CMD-SHELL","true"]`, true},
	} {
		text := newVersion("shop", &c.attributes, c.img).Quadlet
		if strings.Contains(text, "\n"+c.line+"\n") != c.isWanted {
			t.Errorf("the line %s is wanted: %t, in:\n%s", c.line, c.isWanted, text)
		}
	}
}

func TestOnlyVolumesAndDirectoriesHoldWritableData(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{
		"Volume=data:/data":                     true,
		"Volume=data:/data:Z,ro":                false,
		"Volume=/etc:/data":                     true,
		"Volume=/etc/passwd:/data":              false,
		"Volume=/etc/passwd:/other":             true, // the image's volume remains
		"Tmpfs=/data:size=1m":                   false,
		"Mount=type=bind,src=/etc,dst=/data":    true,
		"Mount=type=bind,src=/etc,dst=/data,ro": false,
	} {
		v := newVersion("db", &resourcetype.Container{Quadlet: []string{line}}, image{Volumes: []string{"/data/"}})
		if got := v.hasWritableVolumes(); got != want {
			t.Errorf("with %s, hasWritableVolumes = %t", line, got)
		}
	}
}

func TestImageVolumesHaveDistinctAndValidNames(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, c := range [][2]string{{"a", "/b/c"}, {"a", "/b-c"}, {"a", "/b c"}, {"a-b", "/c"}, {"a.b", "/c"}} {
		name := imageVolumeName(c[0], c[1])
		mounting := resourcetype.Container{Image: "a.org/b", Volumes: []string{name + ":/data"}}
		if err := mounting.Validate("db"); err != nil || seen[name] {
			t.Errorf("the name %s for %v is taken or invalid: %v", name, c, err)
		}

		seen[name] = true
	}
}

func FuzzLog(f *testing.F) {
	f.Add(`{"MESSAGE":[27,10]}` + "\n" + `{"MESSAGE":"a","CONTAINER_PARTIAL_MESSAGE":"true"}`)
	f.Fuzz(func(t *testing.T, journal string) {
		if text := strings.Join(lastLines(journal), ""); len(text) > shownLines*maxLineBytes {
			t.Errorf("the quoted log has %d bytes", len(text))
		}
	})
}

// Only a complete secret can be masked.
func TestQuotedOutputHasNoPartialLines(t *testing.T) {
	t.Parallel()
	entries := []string{
		fmt.Sprintf(`{"MESSAGE":"%064d"}`, 7),
		`{"MESSAGE":"password: hun","CONTAINER_PARTIAL_MESSAGE":"true"}`, `{"MESSAGE":"ter2\n"}`,
		`{"MESSAGE":"` + strings.Repeat("x", maxLineBytes) + `hun","CONTAINER_PARTIAL_MESSAGE":"true"}`, `{"MESSAGE":"ter2\n"}`,
		`{"MESSAGE":[111,107,10]}`,
	}
	slices.Reverse(entries)
	got := lastLines(strings.Join(entries, "\n"))
	if want := []string{"password: hunter2", "(a long line)", "ok"}; !slices.Equal(got, want) {
		t.Errorf("the log is quoted as %q, want %q", got, want)
	}

	var live liveState
	live.State.Health.Log = []healthResult{{1, "first\n" + strings.Repeat("x", maxHealthOutput-9) + "hun"}}
	if got := healthError(&live).Error(); got != "its health check exited with status 1: first" {
		t.Errorf("the health check is quoted as %q", got)
	}
}

func TestDifferenceShowsNoVariables(t *testing.T) {
	t.Parallel()
	diff := compareAttributes(
		resourcetype.Container{Image: "a.org/b:2", Environment: map[string]string{"A": "public"}},
		resourcetype.Container{Image: "a.org/b:1", Environment: map[string]string{"A": "hunter2"}, User: "shop"})
	got, _ := json.Marshal(diff.Observed)
	if want := `{"environment":"***","image":"a.org/b:1","user":"shop"}`; string(got) != want {
		t.Errorf("the observed state is %s, want %s", got, want)
	}
}

func TestOnlyAFailedPullIsAFailedDownload(t *testing.T) {
	t.Parallel()
	exit := func(stderr string) error { return &resource.ExitError{Code: 125, Stderr: stderr} }
	for _, c := range []struct {
		image      string
		podman     error
		isDownload bool
	}{
		{"a.org/b:1", exit("pinging container registry a.org: received unexpected HTTP status: 503"), true},
		{"a.org/b:1", fs.ErrNotExist, false},
		{"localhost/b:1", exit("database is locked"), false}, // it is inspected, not pulled
	} {
		m, err := sys.New(sys.Options{Before: func(sys.Op, string) error { return c.podman }})
		if err != nil {
			t.Fatal(err)
		}

		_, err = New(&textfile.Editor{Machine: m}, nil).resolve(t.Context(), &resourcetype.Container{Image: c.image})
		if !errors.Is(err, c.podman) || resource.IsDownloadError(err) != c.isDownload {
			t.Errorf("resolve = %v, want %v, for which IsDownloadError is %t", err, c.podman, c.isDownload)
		}
	}
}
