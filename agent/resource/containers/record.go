package containers

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxUsed is how many images, volumes and networks of a container are remembered for a purge.
const maxUsed = 100

// container is one managed container with its record.
type container struct {
	*Type
	name string
	record

	// stopErr is errKilled after a stop has had to kill the container. It is reported when the work is done, so that the
	// container doesn't stay down.
	stopErr error
}

// record is what the agent remembers about a container. It contains secrets, so only root can read it.
type record struct {
	// Current is the version that was started last, or nil.
	Current *version `json:"current,omitempty"`
	// Changing is set while the files or the running container may belong to another version.
	Changing bool `json:"changing,omitempty"`
	// HasRules says that Podman created NAT rules that the agent can find, so that their absence is drift.
	HasRules bool `json:"hasRules,omitempty"`

	// The images, volumes and networks that the container has ever used, for a purge.
	Images   []string `json:"images,omitempty"`
	Volumes  []string `json:"volumes,omitempty"`
	Networks []string `json:"networks,omitempty"`
}

// version is a configuration of a container together with the image that its name resolved to.
type version struct {
	Attributes resourcetype.Container `json:"attributes"`
	Image      image                  `json:"image"`
	// Quadlet is the content of the file. It is stored, so that an agent that writes it differently reports no drift.
	Quadlet string `json:"quadlet"`
}

// startTimeout returns the time within which the version must become healthy. The image's start period can extend the
// default, but not a timeout that the attributes specify.
func (v *version) startTimeout() time.Duration {
	if v.Attributes.StartTimeout != nil {
		return v.Attributes.Timeout()
	}

	return max(v.Attributes.Timeout(), v.Image.Health.StartPeriod)
}

// recordDir is the directory of the records, among the editor's notes.
const recordDir = "containers"

func recordPart(name string) textfile.Part {
	return textfile.Part{Path: recordDir + "/" + name + ".json", Private: true}
}

// load returns a container with its record, which is empty if the agent doesn't know the container.
func (c *Type) load(name string) (*container, error) {
	if err := c.checkAvailable(); err != nil {
		return nil, err
	}

	if err := resourcetype.CheckContainerName(name); err != nil {
		return nil, err
	}

	ct := &container{Type: c, name: name}
	file, err := c.editor.Get(recordPart(name))
	if err != nil {
		return nil, fmt.Errorf("read the record of container %s: %w", name, err)
	}

	if file.Exists {
		if err := json.Unmarshal(file.Data, &ct.record); err != nil {
			return nil, fmt.Errorf("read the record of container %s: %w", name, err)
		}
	}

	return ct, nil
}

func (ct *container) save(ctx context.Context) error {
	data, err := json.Marshal(ct.record)
	if err != nil {
		return err
	}

	return ct.editor.Put(ctx, recordPart(ct.name), textfile.Regular(string(data), 0o600))
}

// exists reports whether the agent may have put a unit or a running container on the machine.
func (r *record) exists() bool { return r.Current != nil || r.Changing }

// noteUse remembers what a version needs, so that a purge can remove it.
func (ct *container) noteUse(v *version) {
	ct.Images = remember(ct.Images, v.Image.ID)
	ct.Volumes = remember(ct.Volumes, v.volumeNames(ct.name)...)
	if network := v.namedNetwork(); network != "" {
		ct.Networks = remember(ct.Networks, network)
	}
}

// remember moves names to the end of a list, and drops the oldest entries beyond maxUsed.
func remember(list []string, names ...string) []string {
	list = slices.DeleteFunc(list, func(name string) bool { return slices.Contains(names, name) })
	list = append(list, names...)
	return list[max(0, len(list)-maxUsed):]
}

// namedNetwork returns the Podman network that must exist for the version, or "" if it needs only Podman's default.
func (v *version) namedNetwork() string {
	if !v.Attributes.HasOwnNetwork() || v.Attributes.Network == "podman" {
		return ""
	}

	return v.Attributes.Network
}
