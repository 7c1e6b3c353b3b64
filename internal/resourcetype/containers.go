package resourcetype

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Containers is the name of the resource type of Container.
const Containers = "containers"

// Container is a Podman container that systemd keeps running.
type Container struct {
	// Ensure is whether the container exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Image is the image's full name, starting with its registry. A tag is resolved once on each host, so prefer a
	// digest. It is required unless the container is absent.
	Image string `json:"image,omitempty" exposed:"true"`
	// RegistryLogin is `USER:PASSWORD` for the image's registry. Take it from a secret setting.
	RegistryLogin string `json:"registryLogin,omitempty" secret:"true"`
	// Command is a list of arguments that replaces the image's default command.
	Command []string `json:"command,omitempty" exposed:"true"`
	// User is the `USER` or `USER:GROUP` inside the container, by name or number. The default comes from the image.
	User string `json:"user,omitempty" exposed:"true"`
	// Environment is a set of variables for the container. The values may contain secrets, but no line breaks.
	Environment map[string]string `json:"environment,omitempty"`
	// Ports is a list of ports to publish, each as `ADDRESS:HOST_PORT:CONTAINER_PORT`, optionally with `/udp`.
	// Published ports bypass the firewall.
	Ports []string `json:"ports,omitempty" exposed:"true"`
	// Volumes is a list of mounts, each as `SOURCE:PATH` or `SOURCE:PATH:OPTIONS`. The source is a volume's name or
	// a path on the host.
	Volumes []string `json:"volumes,omitempty" exposed:"true"`
	// Network is `host`, `none`, or the name of a Podman network, which is created if it is missing. Containers on such
	// a network reach each other by name.
	Network string `json:"network,omitempty" exposed:"true"`
	// Health is a shell command that runs inside the container, and exits with status 0 if the container works. The
	// default is the image's health check.
	Health string `json:"health,omitempty" exposed:"true"`
	// StartTimeout is the number of seconds within which the health check must pass after a start. The default is 60,
	// or the image's start period if that is longer.
	StartTimeout *int `json:"startTimeout,omitempty" exposed:"true"`
	// Quadlet is a list of additional lines for the `[Container]` section of the Quadlet file, as in
	// podman-systemd.unit(5). The lines `[Service]` and `[Unit]` start other sections. They are never templates.
	Quadlet []string `json:"quadlet,omitempty" script:"true"`
}

func containers() Definition {
	return Definition{
		Name:  Containers,
		Noun:  "container",
		Place: "after-services",
		New:   func() Attributes { return new(Container) },
		Example: `{"image": "registry.example.org/shop:1.4", "ports": ["127.0.0.1:8080:8080"], ` +
			`"volumes": ["shop-data:/data"], "health": "wget -qO- http://127.0.0.1:8080/"}`,
	}
}

// ID returns the name.
func (c *Container) ID(name string) string { return name }

// Timeout returns the time within which the container must become healthy.
func (c *Container) Timeout() time.Duration {
	return time.Duration(*cmp.Or(c.StartTimeout, new(DefaultStartTimeout))) * time.Second
}

// HasDigest reports whether the image is specified by its digest, so that every host gets the same one.
func (c *Container) HasDigest() bool { return strings.Contains(c.Image, "@") }

// HasOwnNetwork reports whether the container is attached to a Podman network, which may be the default one.
func (c *Container) HasOwnNetwork() bool { return c.Network != "host" && c.Network != "none" }

// Sources returns the paths on the host and the names of the volumes that the container mounts.
func (c *Container) Sources() (paths, volumes []string) {
	for _, volume := range c.Volumes {
		if source, _, _ := strings.Cut(volume, ":"); path.IsAbs(source) {
			paths = append(paths, source)
		} else {
			volumes = append(volumes, source)
		}
	}

	return paths, volumes
}

// CheckContainerName returns an error unless name suits a container, a systemd unit and a file.
func CheckContainerName(name string) error {
	if len(name) > 128 || !matchesWhole(`[A-Za-z0-9][\w.-]*`, name) {
		return errors.New("name must start with a letter or a digit, and have up to 128 letters, digits and _ . -")
	}

	return nil
}

// Validate implements Attributes. The values end up in a systemd unit and among Podman's arguments. Only command and
// health are quoted there, so the other attributes are limited to characters that mean nothing to either program.
func (c *Container) Validate(id string) error {
	if err := CheckContainerName(id); err != nil || c.Ensure == "absent" {
		return err
	}

	for _, check := range []func() error{
		c.checkImage, c.checkProcess, c.checkEnvironment, c.checkNetwork, c.checkVolumes, c.checkQuadlet,
	} {
		if err := check(); err != nil {
			return err
		}
	}

	return nil
}

func (c *Container) checkImage() error {
	const (
		registry = `(localhost|[A-Za-z0-9][A-Za-z0-9-]*(\.[A-Za-z0-9-]+)+)(:\d+)?|[A-Za-z0-9][A-Za-z0-9-]*:\d+`
		name     = `(/[a-z0-9][a-z0-9._-]*)+(:\w[\w.-]*)?(@sha256:[0-9a-f]{64})?`
	)

	user, password, _ := strings.Cut(c.RegistryLogin, ":")
	switch {
	case len(c.Image) > 512 || !matchesWhole(`(`+registry+`)`+name, c.Image):
		return about("image").errorf("image must be a full name with its registry, such as docker.io/library/nginx:1.28 or " +
			"registry.example.org/shop@sha256:DIGEST")
	case c.RegistryLogin != "" && (user == "" || password == ""):
		return about("registryLogin").errorf("registryLogin must have the form USER:PASSWORD")
	}

	return checkOneLine("registryLogin", c.RegistryLogin)
}

func (c *Container) checkProcess() error {
	switch {
	// Quadlet drops everything after an empty argument, and systemd would take what follows a semicolon for a command
	// to run on the host. Neither can be escaped.
	case slices.Contains(c.Command, "") || slices.Contains(c.Command, ";"):
		return about("command").errorf(
			`command cannot have an argument that is empty or only ";": run it with [sh, -c, SCRIPT]`)
	case strings.Contains(strings.Join(c.Command, ""), "\x00"):
		return about("command").errorf("command contains a NUL character")
	case strings.Contains(c.Health, "\x00"):
		return about("health").errorf("health contains a NUL character")
	case c.Health != "" && strings.TrimSpace(c.Health) == "":
		return about("health").errorf("health is empty, so it would always pass: write a command, or omit it")
	case c.User != "" && !matchesWhole(`\w[\w.-]*(:\w[\w.-]*)?`, c.User):
		return about("user").errorf("user must be a name or a number, optionally with a group, such as 1000:1000")
	case c.StartTimeout != nil && (*c.StartTimeout < 1 || *c.StartTimeout > MaxStartTimeout):
		return about("startTimeout").errorf("startTimeout must be 1 to %d seconds", MaxStartTimeout)
	}

	return nil
}

func (c *Container) checkEnvironment() error {
	for _, name := range slices.Sorted(maps.Keys(c.Environment)) {
		if strings.ContainsAny(c.Environment[name], "\r\n") {
			return about("environment").errorf("environment: %.40q contains a line break, at which Podman would cut the value: "+
				"write it to a file, and mount that under volumes", name)
		}
	}

	return checkVariables(c.Environment)
}

func (c *Container) checkNetwork() error {
	switch {
	// A name with a dot, such as shop.network, refers to another Quadlet file.
	case c.Network != "" && !matchesWhole(`[A-Za-z0-9][\w-]*`, c.Network):
		return about("network").errorf("network must be host, none, or a name of letters, digits, _ and -")
	case slices.Contains([]string{"bridge", "default", "private", "container", "ns", "pasta", "slirp4netns"}, c.Network):
		return about("network").errorf(
			"network cannot be named %s, which Podman reserves: omit it, or choose another name", c.Network)
	case len(c.Ports) > 0 && !c.HasOwnNetwork():
		return about("ports", "network").errorf("ports have no effect with the network %s: remove one of the two", c.Network)
	}

	for _, port := range c.Ports {
		if !isPublishedPort(port) {
			return about("ports").errorf("ports: %.80q must have the form ADDRESS:HOST_PORT:CONTAINER_PORT. Published ports "+
				"bypass the firewall, so choose the address: 127.0.0.1 for this host only, or 0.0.0.0 for everyone", port)
		}
	}

	return nil
}

// isPublishedPort reports whether text is an address, followed by two ports or two ranges of the same size.
func isPublishedPort(text string) bool {
	const ports = `:([1-9]\d*)(?:-([1-9]\d*))?`
	parts := regexp.MustCompile(`^(?:([\d.]+)|\[([[:xdigit:]:]+)])` + ports + ports + `(?:/tcp|/udp)?$`).
		FindStringSubmatch(text)
	if parts == nil {
		return false
	}

	// size returns how many ports a range has, which is less than 1 if it is invalid.
	size := func(first, last string) int {
		from, fromErr := strconv.ParseUint(first, 10, 16)
		to, toErr := strconv.ParseUint(cmp.Or(last, first), 10, 16)
		if fromErr != nil || toErr != nil {
			return 0
		}

		return int(to) - int(from) + 1
	}

	_, err := netip.ParseAddr(parts[1] + parts[2])
	onHost := size(parts[3], parts[4])
	return err == nil && onHost > 0 && onHost == size(parts[5], parts[6])
}

func (c *Container) checkVolumes() error {
	const (
		absolute = `/[\w./@+=~-]*`
		option   = `(ro|rw|z|Z|U|noexec|nosuid|nodev|nocopy|rslave|rshared)`
		form     = `([A-Za-z0-9][\w-]*|` + absolute + `):` + absolute + `(:` + option + `(,` + option + `)*)?`
	)

	for _, volume := range c.Volumes {
		if !matchesWhole(form, volume) {
			return about("volumes").errorf(
				"volumes: %.200q must be a volume's name or an absolute path, followed by the path in the "+
					"container and optional flags, such as shop-data:/data or /etc/shop.conf:/etc/shop.conf:ro,Z", volume)
		}

		// The path must be spelled like the file resource whose changes restart the container.
		if source, _, _ := strings.Cut(volume, ":"); path.Clean(source) != source {
			return about("volumes").errorf("volumes: %.200q is not clean: write %.200q", source, path.Clean(source))
		}
	}

	return nil
}

func (c *Container) checkQuadlet() error {
	if err := checkOneLine("quadlet", c.Quadlet...); err != nil {
		return err
	}

	// These keys would defeat the rollback, the drift check or the rule about addresses.
	managed := strings.Fields("Image Rootfs Pull AutoUpdate ContainerName ServiceName Pod PublishPort")
	for _, line := range c.Quadlet {
		key, _, _ := strings.Cut(line, "=")
		switch {
		case !matchesWhole(`\[(Container|Service|Unit)]|[A-Z]\w*=(.*[^\\\s])?`, line):
			return about("quadlet").errorf(
				"quadlet: %.80q must be KEY=VALUE on one line, [Container], [Service] or [Unit]", line)
		case strings.Contains(line, "${"):
			return about("quadlet").errorf(
				"quadlet is never a template, so that no setting can add options: write the value in %.80q", line)
		case slices.Contains(managed, key):
			return about("quadlet").errorf("quadlet cannot set %s, because Muster manages that: remove the line", key)
		}
	}

	return nil
}
