package containers

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
)

// Record implements resource.Restorer. It saves the current version, to which the rollback of a change returns.
func (c *Type) Record(
	_ context.Context, id string, _ json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	ct, err := c.load(id)
	if err != nil {
		return resource.Original{}, err
	}

	if ct.Current == nil {
		return resource.Original{Dir: strings.TrimSuffix(quadletDir, "/")}, nil
	}

	data, err := json.Marshal(ct.Current)
	if err != nil {
		return resource.Original{}, err
	}

	digest, err := copies.Keep(bytes.NewReader(data))
	return resource.Original{Exists: true, Copy: digest}, err
}

// Restore implements resource.Restorer. It removes the container, or returns it to the recorded version. Only a purge
// removes volumes, images and networks.
func (c *Type) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	ct, err := c.load(id)
	if err != nil {
		return resource.Plan{}, err
	}

	if r.Copy != "" && !r.Purge {
		return ct.planReturn(ctx, r)
	}

	plan := resource.Plan{
		Effect: resource.Removed,
		Detail: "its volumes and images stay",
		Files:  []string{quadletPath(id), environmentPath(id)},
		Do:     func(ctx context.Context) error { return ct.release(ctx, r.Purge) },
	}

	if r.Purge && len(ct.Images) > 0 {
		plan.Detail = "with the volumes and images that no other container uses"
		if len(ct.Volumes) > 0 {
			plan.Detail += "; its volumes are " + strings.Join(ct.Volumes, ", ")
		}
	} else if !ct.exists() {
		plan = resource.Plan{Effect: resource.Missing, Do: plan.Do}
	}

	return plan, nil
}

// planReturn plans to start the version that Record has saved.
func (ct *container) planReturn(ctx context.Context, r resource.Release) (resource.Plan, error) {
	data, err := r.Copies.Copy(r.Copy)
	if err != nil {
		return resource.Plan{}, fmt.Errorf("read the original: %w", err)
	}

	original := new(version)
	if err := json.Unmarshal(data, original); err != nil {
		return resource.Plan{}, fmt.Errorf("read the original: %w", err)
	}

	// Even the same version needs a restart if it has crashed, or if a file that it mounts was restored.
	found, err := ct.compare(ctx, &original.Attributes)
	if err == nil && found.Empty() && reflect.DeepEqual(original, ct.Current) {
		return resource.Unchanged(), nil
	}

	return resource.Plan{Effect: resource.Restored, Detail: "as it was found", Do: func(ctx context.Context) error {
		if err := ct.ensureImage(ctx, original, &original.Attributes); err != nil {
			return err
		}

		return ct.switchTo(ctx, original)
	}}, nil
}

// release removes the container and its record.
func (ct *container) release(ctx context.Context, purge bool) error {
	if ct.exists() {
		if err := ct.remove(ctx); err != nil {
			return err
		}
	}

	if purge {
		if err := ct.purge(ctx); err != nil {
			return err
		}
	} else if ct.stopErr != nil {
		return ct.stopErr
	}

	ct.paths.Set(ct.name, nil)
	return ct.editor.Put(ctx, recordPart(ct.name), textfile.File{})
}

// purge removes the volumes, networks and images that the container has used, unless another container needs them.
func (ct *container) purge(ctx context.Context) error {
	needed, err := ct.neededByOthers()
	if err != nil {
		return err
	}

	for _, kind := range []struct {
		command      string
		used, needed []string
	}{
		{"volume", ct.Volumes, needed.Volumes},
		{"network", ct.Networks, needed.Networks},
		{"image", ct.Images, needed.Images},
	} {
		for _, name := range kind.used {
			if slices.Contains(kind.needed, name) {
				continue
			}

			if err := ct.removeUnlessUsed(ctx, kind.command, name); err != nil {
				return fmt.Errorf("remove the %s %s: %w", kind.command, name, err)
			}
		}
	}

	return nil
}

// neededByOthers returns what the other managed containers use. Podman doesn't know that while they are stopped.
func (ct *container) neededByOthers() (needed record, err error) {
	files, err := ct.editor.ListNotes(recordDir)
	if err != nil {
		return needed, err
	}

	for _, file := range files {
		name, isRecord := strings.CutSuffix(file, ".json")
		if !isRecord || name == ct.name {
			continue
		}

		other, err := ct.load(name)
		if err != nil {
			return needed, err
		}

		if v := other.Current; v != nil {
			needed.Volumes = append(needed.Volumes, v.volumeNames(name)...)
			needed.Networks = append(needed.Networks, v.namedNetwork())
			needed.Images = append(needed.Images, v.Image.ID)
		}
	}

	return needed, nil
}

// removeUnlessUsed removes a volume, network or image, if it exists and no container uses it.
func (ct *container) removeUnlessUsed(ctx context.Context, kind, name string) error {
	// "exists" compares the whole name, whereas "volume rm" would accept it as the start of another volume's name.
	if _, err := ct.run(ctx, "podman", kind, "exists", "--", name); err != nil {
		return ignoreMissingOrUsed(err)
	}

	_, err := ct.run(ctx, "podman", kind, "rm", "--", name)
	return ignoreMissingOrUsed(err)
}

func ignoreMissingOrUsed(err error) error {
	// Podman exits with status 1 if the object is missing, and 2 if it is in use. An image with several tags may have
	// been tagged by someone who wants to keep it.
	exit, ok := errors.AsType[*resource.ExitError](err)
	if ok && (exit.Code <= 2 || strings.Contains(exit.Stderr, "more than one tag")) {
		return nil
	}

	return err
}
