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

// isNeighbors reports whether Muster has made an image for another organization.
func (s *session) isNeighbors(im image) bool {
	organization := im.Tags.get(tagOrganization)
	return organization != "" && organization != s.Owner.Organization
}

// Discover implements drivers.Discoverer. It lists the instances of a region and the account's own images.
func (*Driver) Discover(ctx context.Context, c drivers.Call) ([]drivers.Found, error) {
	return with(c, func(s *session) ([]drivers.Found, error) { return s.discover(ctx) })
}

func (s *session) discover(ctx context.Context) (all []drivers.Found, err error) {
	users := map[string]int{} // by image
	alive := filters("instance-state-name", "pending")
	alive["Filter.1.Value.2"] = "running"
	alive["Filter.1.Value.3"] = "stopping"
	alive["Filter.1.Value.4"] = "stopped"
	err = s.each(ctx, "DescribeInstances", alive, func(r *response) {
		for _, i := range r.instances() {
			m := s.machine(i)
			users[cut(i.Image)]++
			all = append(all, drivers.Found{
				Kind:   drivers.KindMachine,
				ID:     cut(i.ID),
				Name:   i.Tags.get(tagName),
				Key:    i.Tags.get(tagInstance),
				Owner:  i.Tags.owner(),
				Handle: m.Handle,
				State:  m.State,
			})
		}
	})
	if err != nil {
		return nil, err
	}

	err = s.each(ctx, "DescribeImages", form{"Owner.1": "self"}, func(r *response) {
		for _, im := range r.Images {
			f := drivers.Found{
				Kind:     drivers.KindImage,
				ID:       cut(im.ID),
				Name:     cut(im.Name),
				Owner:    im.Tags.owner(),
				Overlays: users[im.ID],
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

// CreateImage implements drivers.Imager. EC2 restarts a running machine for it. It returns when the image is available.
func (*Driver) CreateImage(ctx context.Context, c drivers.Call, want model.Image) error {
	if !regexp.MustCompile(`^[\w()\[\] ./'@-]{3,128}$`).MatchString(want.Name) {
		return drivers.Final(errors.New("give the image a name of 3 to 128 letters, digits, spaces and ()[]./-'@_"))
	}

	_, err := with(c, func(s *session) (*response, error) {
		request := c.Key + "/" + want.ID
		named := filters("name", want.Name)
		named["Owner.1"] = "self"
		for asked := false; ; {
			r, err := s.do(ctx, "DescribeImages", named)
			if err != nil {
				return nil, err
			}

			switch n := slices.IndexFunc(r.Images, func(im image) bool { return im.Name == want.Name }); {
			case n < 0 && !asked:
				if err := s.beginImage(ctx, want, request); err != nil {
					return nil, err
				}

				asked = true
				continue
			case n < 0: // it is not listed yet
			case r.Images[n].Tags.get(tagImage) != request:
				return nil, drivers.Final(fmt.Errorf("the account has an image named %q in %s: give another name",
					want.Name, s.at.region))
			case r.Images[n].State == "available":
				return nil, nil
			case r.Images[n].State != "pending":
				return nil, drivers.Final(fmt.Errorf("the image is %.40s: %.300s; muster platform clean deletes it",
					r.Images[n].State, r.Images[n].Reason))
			default:
				s.Report(drivers.StepImage, "EC2 is copying the disks")
			}

			if !pause(ctx) {
				return nil, ctx.Err()
			}
		}
	})

	return err
}

func (s *session) beginImage(ctx context.Context, want model.Image, request string) error {
	i, err := s.existing(ctx)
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

	_, err := with(c, func(s *session) (*response, error) { return nil, s.deleteImage(ctx, f.ID) })
	return err
}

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

	for _, d := range im.Disks { // DeregisterImage succeeds also if it could not delete them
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
