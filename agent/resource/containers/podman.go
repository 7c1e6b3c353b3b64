package containers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	versions "github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/systems"
)

// maxOutput limits the memory for a program's output, in bytes.
const maxOutput = 4 << 20

const foreignText = "the machine has a container with this name that Muster did not start"

// run runs a program and returns its standard output. A status other than 0 is a *resource.ExitError.
func (c *Type) run(ctx context.Context, argv ...string) (string, error) {
	return c.runCommand(ctx, sys.Command{Argv: argv})
}

func (c *Type) runCommand(ctx context.Context, command sys.Command) (string, error) {
	command.Limit = maxOutput
	result, err := c.editor.Machine.Run(ctx, command)
	if err != nil {
		return result.Stdout, err
	}

	if result.ExitCode != 0 {
		// Podman prints its retries and warnings before the error.
		lines := strings.Split(strings.TrimSpace(result.Stderr), "\n")
		exit := &resource.ExitError{Code: result.ExitCode, Stderr: strings.TrimPrefix(lines[len(lines)-1], "Error: ")}
		return result.Stdout, fmt.Errorf("%s %w", command.Argv[0], exit)
	}

	return result.Stdout, nil
}

// isMissing reports whether Podman failed because it, or the container or image, does not exist.
func isMissing(err error) bool {
	if exit, ok := errors.AsType[*resource.ExitError](err); ok {
		return strings.Contains(exit.Stderr, "no such container") || strings.Contains(exit.Stderr, "image not known")
	}

	return errors.Is(err, fs.ErrNotExist)
}

// checkPodman returns an error unless the machine can run containers. The error wraps fs.ErrNotExist if Podman is not
// installed.
func (c *Type) checkPodman(ctx context.Context) error {
	if _, err := c.editor.Machine.Lstat("/run/systemd/system"); err != nil {
		return errors.New("containers need systemd, which does not run on this machine")
	}

	out, err := c.run(ctx, "podman", "--version")
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("add podman and catatonit to the application's packages: %w", err)
	} else if err != nil {
		return err
	}

	installed := strings.TrimPrefix(strings.TrimSpace(out), "podman version ")
	if versions.Debian(installed, systems.MinPodman) < 0 {
		return fmt.Errorf("this machine has Podman %.40s, but containers need the Quadlet of Podman %s or later: "+
			"use a system such as Debian 13, Ubuntu 24.04 or RHEL 9", installed, systems.MinPodman)
	}

	return nil
}

// image is what the name of an image has resolved to.
type image struct {
	ID string `json:"id"`
	// Pinned is the name with a digest, under which the same image can be pulled again.
	Pinned string      `json:"pinned"`
	Health healthCheck `json:"health,omitzero"`
	// Volumes is a list of the paths for which the image asks for a volume.
	Volumes []string `json:"volumes,omitempty"`

	Entrypoint []string `json:"entrypoint,omitempty"`
	Command    []string `json:"command,omitempty"`
}

// healthCheck is the definition of a health check, as Podman prints it.
type healthCheck struct {
	Test              []string
	Interval, Timeout time.Duration
	StartPeriod       time.Duration
	Retries           int
}

func (h healthCheck) exists() bool { return len(h.Test) > 0 && !strings.EqualFold(h.Test[0], "none") }

// inspectImage describes a local image by its name or ID. name is the name in the container's attributes.
func (c *Type) inspectImage(ctx context.Context, nameOrID, name string) (image, error) {
	out, err := c.run(ctx, "podman", "image", "inspect", "--", nameOrID)
	if err != nil {
		return image{}, err
	}

	var found []struct {
		ID, Digest  string
		Healthcheck healthCheck
		Config      struct {
			Volumes         map[string]struct{}
			Entrypoint, Cmd []string
		}
	}
	if err := json.Unmarshal([]byte(out), &found); err != nil || len(found) != 1 {
		return image{}, errors.New("podman image inspect printed no description of the image")
	}

	img := image{
		ID:      found[0].ID,
		Pinned:  name,
		Health:  found[0].Healthcheck,
		Volumes: slices.Sorted(maps.Keys(found[0].Config.Volumes)),

		Entrypoint: found[0].Config.Entrypoint,
		Command:    found[0].Config.Cmd,
	}
	if !strings.Contains(name, "@") {
		img.Pinned = withoutTag(name) + "@" + found[0].Digest
	}

	return img, nil
}

func withoutTag(name string) string {
	if colon := strings.LastIndex(name, ":"); colon > strings.LastIndex(name, "/") {
		return name[:colon]
	}

	return name
}

func registryOf(name string) string {
	registry, _, _ := strings.Cut(name, "/")
	return registry
}

// resolve returns the image that the name in want refers to now, and pulls it if necessary.
func (c *Type) resolve(ctx context.Context, want *resourcetype.Container) (image, error) {
	// A digest cannot move, and Podman names the images that were built or loaded on the machine localhost/NAME.
	if want.HasDigest() || registryOf(want.Image) == "localhost" {
		if img, err := c.inspectImage(ctx, want.Image, want.Image); !isMissing(err) {
			return img, err
		}
	}

	id, err := c.pull(ctx, want.Image, want)
	if err != nil {
		return image{}, err
	}

	return c.inspectImage(ctx, id, want.Image)
}

// ensureImage pulls a version's image again if someone has removed it. It doesn't follow the tag, which may have moved.
func (c *Type) ensureImage(ctx context.Context, v *version, want *resourcetype.Container) error {
	if _, err := c.inspectImage(ctx, v.Image.ID, v.Image.Pinned); !isMissing(err) {
		return err
	}

	_, err := c.pull(ctx, v.Image.Pinned, want)
	return err
}

// pull downloads an image and returns its ID. It uses the login in want only for the registry of want's own image.
func (c *Type) pull(ctx context.Context, name string, want *resourcetype.Container) (string, error) {
	command := sys.Command{Argv: []string{"podman", "pull", "--quiet"}, Env: sys.ProxyEnvironment()}
	if want.RegistryLogin != "" {
		// The login reaches Podman in a file that exists only in memory. JSON encodes bytes as base64, as it expects.
		auths := map[string]any{registryOf(want.Image): map[string][]byte{"auth": []byte(want.RegistryLogin)}}
		file, _ := json.Marshal(map[string]any{"auths": auths}) // maps and bytes can be encoded
		command.Script = string(file)
		command.Argv = append(command.Argv, "--authfile", sys.ScriptPath)
	}

	// Without the prefix, Podman would take a registry such as dir:5000 for a path on this machine. With the prefix, it
	// refuses a name that has both a tag and a digest.
	source := name
	if tagged, digest, ok := strings.Cut(name, "@"); ok {
		source = withoutTag(tagged) + "@" + digest
	}

	command.Argv = append(command.Argv, "--", "docker://"+source)
	out, err := c.runCommand(ctx, command)
	if errors.As(err, new(*resource.ExitError)) {
		err = resource.DownloadError(err)
	}

	if err != nil {
		return "", fmt.Errorf("pull %s: %w", name, err)
	}

	return strings.TrimSpace(out), nil
}

// liveState is a container as Podman describes it. The zero value stands for a container that does not exist.
type liveState struct {
	ID, Image string
	State     struct {
		Status    string
		Pid       int
		StartedAt time.Time
		Health    struct {
			Status string
			Log    []healthResult
		}
	}
	Config struct {
		Labels map[string]string
	}
	NetworkSettings struct {
		Networks map[string]struct {
			IPAddress   string
			IPPrefixLen int
		}
	}
}

// healthResult is one run of a health check.
type healthResult struct {
	ExitCode int
	Output   string
}

func (s *liveState) isRunning() bool { return s.State.Status == "running" }

// inspect returns the state of the container with ct's name, whoever started it.
func (ct *container) inspect(ctx context.Context) (*liveState, error) {
	out, err := ct.run(ctx, "podman", "container", "inspect", "--", ct.name)
	if isMissing(err) {
		return new(liveState), nil
	} else if err != nil {
		return nil, err
	}

	var found []struct {
		liveState
		Name string
	}
	if err := json.Unmarshal([]byte(out), &found); err != nil || len(found) != 1 {
		return nil, errors.New("podman container inspect printed no description of the container")
	}

	// Podman takes a name such as db for the start of another container's ID.
	if found[0].Name != ct.name {
		return new(liveState), nil
	}

	return &found[0].liveState, nil
}

// isOwn reports whether a container was started by ct's unit.
func (ct *container) isOwn(live *liveState) bool {
	return live.Config.Labels["PODMAN_SYSTEMD_UNIT"] == unitName(ct.name)
}

// isForeign reports whether a container has ct's name, although the agent has never run one with that name.
func (ct *container) isForeign(live *liveState) bool {
	return ct.Current == nil && live.ID != "" && !ct.isOwn(live)
}

// refuseForeign returns an error if someone else's container has ct's name. Replacing or removing it would delete any
// data in it.
func (ct *container) refuseForeign(ctx context.Context) error {
	live, err := ct.inspect(ctx)
	if err == nil && ct.isForeign(live) {
		return errors.New(foreignText + ": remove it, or choose another name")
	}

	return err
}

// hasRules reports whether the kernel has the NAT rules of a running container. The table alone proves nothing, because
// after a flush, the next container that starts creates it again with only its own rules.
func (ct *container) hasRules(ctx context.Context, v *version, live *liveState) (bool, error) {
	network := live.NetworkSettings.Networks[cmp.Or(v.Attributes.Network, "podman")]
	address, err := netip.ParseAddr(network.IPAddress)
	if err != nil {
		return false, nil //nolint:nilerr // a container without an IPv4 address has no such rules
	}

	// Podman forwards only the ports of IPv4 addresses to this address.
	marker := " " + netip.PrefixFrom(address, network.IPPrefixLen).Masked().String() + " "
	for _, port := range v.Attributes.Ports {
		if !strings.HasPrefix(port, "[") {
			marker = " " + network.IPAddress + ":"
		}
	}

	// Which of the two Podman uses depends on the system.
	for _, argv := range [][]string{{"nft", "list", "table", "inet", "netavark"}, {"iptables", "-t", "nat", "-S"}} {
		result, err := ct.editor.Machine.Run(ctx, sys.Command{Argv: argv, Limit: maxOutput})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}

		if strings.Contains(result.Stdout, marker) {
			return true, nil
		}
	}

	return false, nil
}

// reloadNetwork makes Podman create the NAT rules of all containers again, without restarting any.
func (ct *container) reloadNetwork(ctx context.Context) error {
	if _, err := ct.run(ctx, "podman", "network", "reload", "--all"); err != nil {
		return fmt.Errorf("restore the NAT rules: %w", err)
	}

	return nil
}
