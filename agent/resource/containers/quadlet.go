package containers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

const (
	quadletDir = "/etc/containers/systemd/"
	unitPrefix = "muster-container-"
	header     = "# Managed by Muster.\n"
	generator  = "/usr/lib/systemd/system-generators/podman-system-generator"

	// stopTimeout is how many seconds a container gets to shut down. It is systemd's default, whereas Podman's is 10.
	stopTimeout = "90"

	// The defaults for a health check.
	healthInterval = 10 * time.Second
	healthTimeout  = 30 * time.Second
	healthRetries  = 3
)

func unitName(name string) string        { return unitPrefix + name + ".service" }
func quadletPath(name string) string     { return quadletDir + unitPrefix + name + ".container" }
func environmentPath(name string) string { return quadletDir + unitPrefix + name + ".env" }

// newVersion returns the version that runs an image with the attributes want.
func newVersion(name string, want *resourcetype.Container, img image) *version {
	v := &version{Attributes: configurationOf(want), Image: img}
	v.Quadlet = v.renderQuadlet(name)
	return v
}

// configurationOf returns the attributes whose change requires a restart.
func configurationOf(want *resourcetype.Container) resourcetype.Container {
	configuration := *want
	configuration.Ensure = ""
	configuration.RegistryLogin = ""
	return configuration
}

// renderQuadlet returns the content of a container's Quadlet file. The version's attributes must be valid.
func (v *version) renderQuadlet(name string) string {
	want := &v.Attributes
	lines := []string{
		header + "[Unit]",
		"Description=Container " + name + " from " + want.Image,
		"StartLimitIntervalSec=0", // keep trying, because a database may take long to return
		"\n[Service]",
		"Restart=always",
		"RestartSec=5",
		"TimeoutStopSec=15min", // only in case Podman hangs, because it enforces the stop timeout itself
		"\n[Install]",
		"WantedBy=multi-user.target",
		"\n[Container]",
		"ContainerName=" + name,
		"Image=" + v.Image.ID,
		"Pull=never",
		"RunInit=" + strconv.FormatBool(!v.hasOwnInit()), // as process 1, most programs would ignore the signal to stop
		"LogDriver=journald",
		"EnvironmentFile=" + environmentPath(name),
	}

	add := func(key string, values ...string) {
		for _, value := range values {
			if value != "" {
				lines = append(lines, key+"="+value)
			}
		}
	}

	add("PodmanArgs", strings.Join(v.podmanOptions(name), " "))
	add("Network", want.Network)
	add("PublishPort", want.Ports...)
	add("Volume", want.Volumes...)

	words := slicesx.Map(want.Command, func(word string) string { return strconv.Quote(literal(word)) })

	add("Exec", strings.Join(words, " "))

	// The image's own check is repeated here, because Podman ignores the start period unless it gets a command too. It
	// would then call a container unhealthy that only starts slowly.
	health := v.Image.Health
	if want.Health != "" {
		health = healthCheck{Test: []string{"CMD-SHELL", want.Health}}
	}

	if health.exists() {
		add("HealthCmd", literal(health.command()))
		add("HealthInterval", max(cmp.Or(health.Interval, healthInterval), time.Second).String())
		add("HealthTimeout", max(cmp.Or(health.Timeout, healthTimeout), time.Second).String())
		add("HealthRetries", strconv.Itoa(max(cmp.Or(health.Retries, healthRetries), 1)))
		add("HealthStartPeriod", v.startTimeout().String())
	}

	return strings.Join(append(lines, want.Quadlet...), "\n") + "\n"
}

// literal escapes a value that Quadlet passes on to systemd, which would expand specifiers and variables.
func literal(value string) string { return strings.NewReplacer("%", "%%", "$", "$$").Replace(value) }

// hasOwnInit reports whether the container starts an init system that must be process 1, such as s6-overlay's /init.
func (v *version) hasOwnInit() bool {
	argv := slices.Concat(v.Image.Entrypoint, v.Attributes.Command, v.Image.Command)
	return len(argv) > 0 && slices.Contains([]string{"init", "systemd", "openrc-init", "runit-init"}, path.Base(argv[0]))
}

// podmanOptions returns the options of podman run for which Quadlet has no suitable key.
func (v *version) podmanOptions(name string) []string {
	// Podman would create anonymous volumes, even inside other mounts, and delete their data at each restart.
	options := []string{"--image-volume=ignore"}
	for _, dir := range v.imageVolumePaths() {
		options = append(options, strconv.Quote(literal("--volume="+imageVolumeName(name, dir)+":"+dir)))
	}

	// The key StopTimeout needs Podman 5, and the option would override it.
	setsTimeout := func(line string) bool { return strings.HasPrefix(line, "StopTimeout=") }
	if !slices.ContainsFunc(v.Attributes.Quadlet, setsTimeout) {
		options = append(options, "--stop-timeout="+stopTimeout)
	}

	// Early versions of Quadlet take a name in the key User for 0, and so run the container as root.
	if v.Attributes.User != "" {
		options = append(options, "--user="+v.Attributes.User)
	}

	return options
}

// command returns an existing health check in the form of Podman's option --health-cmd. The result is one line that
// doesn't end in a quote or a backslash, whatever an image declares.
func (h healthCheck) command() string {
	words := h.Test
	if words[0] == "CMD" {
		words = words[1:] // Podman misreads this keyword in a list
	}

	// Podman would pass a list of one word to a shell, which the image may lack.
	if len(words) == 1 && regexp.MustCompile(`^[\w./-]+$`).MatchString(words[0]) {
		return "CMD " + words[0]
	}

	list, _ := json.Marshal(words) // strings can be encoded
	return string(list)
}

// files returns the files of a version by their paths.
func (v *version) files(name string) map[string]textfile.File {
	// Podman reads each value literally, up to the end of its line.
	var variables strings.Builder
	for _, key := range slices.Sorted(maps.Keys(v.Attributes.Environment)) {
		fmt.Fprintf(&variables, "%s=%s\n", key, v.Attributes.Environment[key])
	}

	return map[string]textfile.File{
		quadletPath(name):     {Exists: true, Data: []byte(v.Quadlet), Attr: sys.Attr{Perm: 0o644}},
		environmentPath(name): {Exists: true, Data: []byte(header + variables.String()), Attr: sys.Attr{Perm: 0o600}},
	}
}

// verifyQuadlet asks Quadlet whether it accepts a version's additional lines. At a reload it would only skip the file,
// and the running container would be left without a unit.
func (ct *container) verifyQuadlet(ctx context.Context, v *version) error {
	if len(v.Attributes.Quadlet) == 0 {
		return nil
	}

	const parent = "/run/muster-quadlet/"
	candidate := textfile.Part{Path: parent + ct.name + "/" + path.Base(quadletPath(ct.name))}
	if err := ct.editor.Put(ctx, candidate, textfile.Regular(v.Quadlet, 0o644)); err != nil {
		return err
	}

	defer os.RemoveAll(parent + ct.name)

	// The lines may refer to other Quadlet files, such as networks. The first file with a name takes precedence.
	result, err := ct.editor.Machine.Run(ctx, sys.Command{
		Argv: []string{generator, "--dryrun"},
		Env:  []string{"QUADLET_UNIT_DIRS=" + parent + ct.name + ":" + quadletDir},
	})
	if err != nil {
		return err
	}

	// The exit status also covers other people's files.
	for line := range strings.Lines(result.Stderr) {
		if _, reason, ok := strings.Cut(line, "converting "+strconv.Quote(path.Base(candidate.Path))+": "); ok {
			return fmt.Errorf("quadlet: %s", strings.TrimSpace(reason))
		}
	}

	return nil
}

// overridePlaces returns the files that would replace a container's Quadlet file or unit, and the directories whose
// drop-in files would change them. Drop-ins for all of a machine's containers or services are its own policy, and are
// not included.
func overridePlaces(name string) (files, dropInDirs []string) {
	// Drop-ins also apply by any prefix that ends in a dash.
	stem := unitPrefix + name
	prefixes := []string{stem}
	for i := len(unitPrefix) - 1; i < len(stem)-1; i++ {
		if stem[i] == '-' {
			prefixes = append(prefixes, stem[:i+1])
		}
	}

	files = []string{"/run/containers/systemd/" + stem + ".container"}
	for _, top := range []string{"/etc", "/run"} {
		files = append(files, top+"/systemd/system/"+unitName(name))
		for _, prefix := range prefixes {
			dropInDirs = append(dropInDirs,
				top+"/containers/systemd/"+prefix+".container.d/",
				top+"/systemd/system/"+prefix+".service.d/",
				top+"/systemd/system.control/"+prefix+".service.d/")
		}
	}

	return files, dropInDirs
}

// findOverrides returns the files with which someone has changed, replaced or masked a container's unit.
func findOverrides(name string) ([]string, error) {
	candidates, dropInDirs := overridePlaces(name)
	for _, dir := range dropInDirs {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}

		for _, entry := range entries {
			if strings.HasSuffix(entry.Name(), ".conf") {
				candidates = append(candidates, dir+entry.Name())
			}
		}
	}

	var found []string
	for _, file := range candidates {
		if _, err := os.Lstat(file); err == nil {
			found = append(found, file)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}

	return found, nil
}

// watchedPaths returns the files that configure a container, including those that should not exist.
func watchedPaths(name string) []string {
	paths, dropInDirs := overridePlaces(name)
	for _, dir := range dropInDirs {
		paths = append(paths, dir+sys.AnyEntry)
	}

	return append(paths, quadletPath(name), environmentPath(name))
}
