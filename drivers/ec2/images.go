package ec2

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

type image struct {
	ID           string `xml:"imageId"`
	Name         string `xml:"name"`
	State        string `xml:"imageState"`
	Reason       string `xml:"stateReason>message"`
	Architecture string `xml:"architecture"`
	RootDevice   string `xml:"rootDeviceName"`
	Disks        []struct {
		Device   string `xml:"deviceName"`
		Snapshot string `xml:"ebs>snapshotId"`
		GiB      int    `xml:"ebs>volumeSize"`
	} `xml:"blockDeviceMapping>item"`
	Tags tags `xml:"tagSet>item"`
}

// isForeignImage reports whether Muster created the image for another organization.
func (s *session) isForeignImage(im image) bool {
	organization := im.Tags.get(tagOrganization)
	return organization != "" && organization != s.Owner.Organization
}

// Discover implements drivers.Discoverer. It lists the instances of a region and the account's own images.
func (*Driver) Discover(ctx context.Context, c drivers.Call) ([]drivers.Found, error) {
	return withSession(c, func(s *session) ([]drivers.Found, error) { return s.discover(ctx) })
}

// discover lists the region's instances that are not terminated, followed by the account's own images. An image's
// Overlays is the number of those instances that were launched from it.
func (s *session) discover(ctx context.Context) (all []drivers.Found, err error) {
	instancesByImage := map[string]int{} // by image

	// The values of one filter are alternatives, so this selects four states.
	alive := filters("instance-state-name", "pending")
	alive["Filter.1.Value.2"] = "running"
	alive["Filter.1.Value.3"] = "stopping"
	alive["Filter.1.Value.4"] = "stopped"
	err = s.eachPage(ctx, "DescribeInstances", alive, func(r *response) {
		for _, inst := range r.instances() {
			m := s.machine(inst)
			instancesByImage[truncate(inst.Image)]++
			all = append(all, drivers.Found{
				Kind:   drivers.KindMachine,
				ID:     truncate(inst.ID),
				Name:   inst.Tags.get(tagName),
				Key:    inst.Tags.get(tagInstance),
				Owner:  inst.Tags.owner(),
				Handle: m.Handle,
				State:  m.State,
			})
		}
	})
	if err != nil {
		return nil, err
	}

	err = s.eachPage(ctx, "DescribeImages", form{"Owner.1": "self"}, func(r *response) {
		for _, im := range r.Images {
			f := drivers.Found{
				Kind:     drivers.KindImage,
				ID:       truncate(im.ID),
				Name:     truncate(im.Name),
				Owner:    im.Tags.owner(),
				Overlays: instancesByImage[im.ID],
			}

			for _, d := range im.Disks {
				f.Size += int64(d.GiB) << 30
			}

			all = append(all, f)
		}
	})

	return all, err
}

// Images implements drivers.Imager.
func (d *Driver) Images(ctx context.Context, c drivers.Call) ([]model.Image, error) {
	all, err := d.Discover(ctx, c)
	images := []model.Image{}
	for _, f := range all {
		if f.Kind == drivers.KindImage && (f.Owner.Organization == "" || f.Owner.Organization == c.Owner.Organization) {
			images = append(images, model.Image{
				ID:       f.ID,
				Name:     f.Name,
				Settings: []model.Setting{},
				Size:     f.Size,
				Overlays: f.Overlays,
			})
		}
	}

	return images, err
}

// ImageParameters implements drivers.Imager.
func (*Driver) ImageParameters() []model.Parameter { return []model.Parameter{} }

// CreateImage implements drivers.Imager. It returns when the image is available. EC2 reboots a running machine to
// create the image.
func (*Driver) CreateImage(ctx context.Context, c drivers.Call, want model.Image) error {
	if !regexp.MustCompile(`^[\w()\[\] ./'@-]{3,128}$`).MatchString(want.Name) {
		return drivers.Final(errors.New("specify an image name of 3 to 128 letters, digits, spaces and ()[]./-'@_"))
	}

	_, err := withSession(c, func(s *session) (*response, error) { return nil, s.ensureImage(ctx, want) })
	return err
}

// ensureImage starts creating an image (AMI) of the call's machine unless one with that name exists, and polls until it
// is available or ctx ends. The image is tagged with an id of the request, so that a repeated call can tell its own
// image from another one with the same name. Such a name conflict and a failed image are final errors, which are not
// retried.
func (s *session) ensureImage(ctx context.Context, want model.Image) error {
	requestID := s.Key + "/" + want.ID
	byName := filters("name", want.Name)
	byName["Owner.1"] = "self"

	started := false
	for {
		r, err := s.do(ctx, "DescribeImages", byName)
		if err != nil {
			return err
		}

		i := slices.IndexFunc(r.Images, func(im image) bool { return im.Name == want.Name })
		switch {
		case i < 0 && !started:
			if err := s.beginImage(ctx, want, requestID); err != nil {
				return err
			}

			started = true
			continue
		case i < 0: // EC2 does not list the new image yet
		case r.Images[i].Tags.get(tagImage) != requestID:
			return drivers.Final(fmt.Errorf("the account has an image named %q in %s: specify another name",
				want.Name, s.handle.region))
		case r.Images[i].State == "available":
			return nil
		case r.Images[i].State != "pending":
			return drivers.Final(fmt.Errorf("the image is %.40s: %.300s; muster platform clean deletes it",
				r.Images[i].State, r.Images[i].Reason))
		default:
			s.Report(drivers.StepImage, "EC2 is copying the disks")
		}

		if !sleep.For(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

func (s *session) beginImage(ctx context.Context, want model.Image, request string) error {
	i, err := s.requireInstance(ctx)
	if err != nil {
		return err
	}

	f := form{"InstanceId": i.ID, "Name": want.Name, "Description": model.CutText(want.Description, 250)}
	f.tag(1, "image", s.ownTags(tag{tagImage, request}))
	_, err = s.do(ctx, "CreateImage", f)
	return err
}

// Delete implements drivers.Deleter. An image is deleted with its snapshots.
func (d *Driver) Delete(ctx context.Context, c drivers.Call, f drivers.Found) error {
	if f.Owner.Organization != c.Owner.Organization || (f.Kind == drivers.KindMachine && f.Key == "") {
		return drivers.Final(fmt.Errorf("%s was not created by this organization", f.ID))
	}

	if f.Kind == drivers.KindMachine {
		c.Key = f.Key
		c.Handle = f.Handle
		return d.Destroy(ctx, c)
	}

	_, err := withSession(c, func(s *session) (*response, error) { return nil, s.deleteImage(ctx, f.ID) })
	return err
}

// deleteImage deregisters an AMI and deletes its snapshots. It succeeds if the image does not exist. It returns a final
// error if the caller's organization did not create the image, or if an instance that was launched from it still
// exists.
func (s *session) deleteImage(ctx context.Context, id string) error {
	r, err := s.do(ctx, "DescribeImages", form{"ImageId.1": id})
	if strings.HasPrefix(codeOf(err), "InvalidAMIID.") || (err == nil && len(r.Images) == 0) {
		return nil
	} else if err != nil {
		return err
	}

	im := r.Images[0]
	if im.Tags.get(tagOrganization) != s.Owner.Organization {
		return drivers.Final(fmt.Errorf("%s was not created by this organization", id))
	}

	if r, err = s.do(ctx, "DescribeInstances", filters("image-id", id)); err != nil {
		return err
	}

	if n := len(slices.DeleteFunc(r.instances(), instance.terminated)); n > 0 {
		return drivers.Final(fmt.Errorf("the image %s is in use (instances: %d): destroy those machines first", id, n))
	}

	if _, err := s.do(ctx, "DeregisterImage", form{"ImageId": id, "DeleteAssociatedSnapshots": "true"}); err != nil {
		return err
	}

	// DeregisterImage succeeds even if it could not delete the snapshots.
	for _, d := range im.Disks {
		// An instance store has no snapshot.
		if d.Snapshot == "" {
			continue
		}

		if _, err := s.do(ctx, "DeleteSnapshot", form{"SnapshotId": d.Snapshot}); err != nil &&
			codeOf(err) != "InvalidSnapshot.NotFound" {
			return fmt.Errorf("the image is deleted, but its snapshot %.40s is left: %w", d.Snapshot, err)
		}
	}

	return nil
}
