package ec2

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/userdata"
	"github.com/muster-hq/muster/fsm/model"
)

// maxUserData is the limit of EC2, in bytes.
const maxUserData = 16 << 10

// launch is what the settings of a machine name on the platform.
type launch struct {
	options
	account       string
	groupIDs      []string
	architectures []string // of the instance type
}

// Test implements drivers.Tester. Without a region it only tries the keys, since hosts may name their own.
func (*Driver) Test(ctx context.Context, c drivers.Call) []drivers.Finding {
	region, err := regionOf(c.Settings)
	if err == nil && region == "" {
		c.Handle = handle{region: "us-east-1"}.String()
	}

	_, err = with(c, func(s *session) (*launch, error) {
		if region != "" {
			return s.resolve(ctx)
		}

		_, optionsErr := parseOptions(c.Settings)
		_, err := s.do(ctx, "DescribeAvailabilityZones", nil)
		return nil, errors.Join(err, optionsErr)
	})

	return drivers.Findings(err)
}

// Check implements drivers.Checker.
func (*Driver) Check(ctx context.Context, c drivers.Call, spec drivers.Spec) (string, []drivers.Finding) {
	at, err := with(c, func(s *session) (string, error) {
		request, err := s.runRequest(ctx, spec)
		if err != nil {
			return "", err
		}

		request["DryRun"] = "true"
		request["ClientToken"] = ""
		if _, err := s.do(ctx, "RunInstances", request); codeOf(err) != "DryRunOperation" {
			return "", cmp.Or(err, drivers.Invalid(s.addressKey(), "the endpoint ignores DryRun, and has created an instance"))
		}

		return s.at.String(), nil
	})

	return at, drivers.Findings(err)
}

// resolve looks up all that the settings name. It returns nil if EC2 cannot be asked, and else all errors at once.
func (s *session) resolve(ctx context.Context) (*launch, error) {
	o, optionsErr := parseOptions(s.Settings)
	zones, err := s.do(ctx, "DescribeAvailabilityZones", nil)
	if err != nil {
		return nil, errors.Join(err, optionsErr)
	}

	l := &launch{options: o}
	errs := []error{optionsErr}
	if o.zone != "" && !slices.Contains(zones.Zones, o.zone) {
		errs = append(errs, drivers.Invalid(keyZone, "%s has no zone %.40q: give one of %.200s",
			s.at.region, o.zone, strings.Join(zones.Zones, ", ")))
	}

	if r, err := s.do(ctx, "DescribeInstanceTypes", form{"InstanceType.1": o.instanceType}); err == nil &&
		len(r.Architectures) > 0 {
		l.architectures = r.Architectures
	} else {
		errs = append(errs, s.missing(err, keyType, "instance type", o.instanceType))
	}

	if o.keyPair != "" {
		if r, err := s.do(ctx, "DescribeKeyPairs", form{"KeyName.1": o.keyPair}); err != nil || len(r.KeyPairs) == 0 {
			errs = append(errs, s.missing(err, keyKeyPair, "key pair", o.keyPair))
		}
	}

	return l, errors.Join(append(errs, s.resolveNetwork(ctx, l))...)
}

// missing returns the error of a lookup that has found nothing or failed.
func (s *session) missing(err error, key, what, name string) error {
	if err != nil && !strings.HasPrefix(codeOf(err), "Invalid") {
		return err
	}

	return drivers.Invalid(key, "the account has no %s %.100q in %s", what, name, s.at.region)
}

func (s *session) resolveNetwork(ctx context.Context, l *launch) error {
	vpc, err := s.vpcOf(ctx, l.options)
	if vpc == "" {
		return err
	}

	errs := []error{err}
	for _, name := range l.groups {
		by := "group-name"
		name = strings.TrimSpace(name)
		if strings.HasPrefix(name, "sg-") { // no name may begin so
			by = "group-id"
		}

		r, err := s.do(ctx, "DescribeSecurityGroups", filters("vpc-id", vpc, by, cmp.Or(name, " ")))
		if err != nil || len(r.Groups) == 0 {
			errs = append(errs, s.missing(err, keyGroups, "security group in "+cut(vpc)+" that is called", name))
			continue
		}

		l.groupIDs = append(l.groupIDs, r.Groups[0].ID)
		l.account = cut(r.Groups[0].Owner)
	}

	return errors.Join(errs...)
}

func (s *session) vpcOf(ctx context.Context, o options) (string, error) {
	if o.subnet == "" {
		r, err := s.do(ctx, "DescribeVpcs", filters("is-default", "true"))
		if err != nil || len(r.VPCs) == 0 || r.VPCs[0] == "" {
			return "", cmp.Or(err,
				drivers.Invalid(keySubnet, "the account has no default VPC in %s: give the id of a subnet", s.at.region))
		}

		return r.VPCs[0], nil
	}

	r, err := s.do(ctx, "DescribeSubnets", form{"SubnetId.1": o.subnet})
	if err != nil || len(r.Subnets) == 0 || r.Subnets[0].VPC == "" {
		return "", s.missing(err, keySubnet, "subnet", o.subnet)
	}

	if zone := r.Subnets[0].Zone; o.zone != "" && zone != o.zone {
		err = drivers.Invalid(keySubnet, "it is in %.40s: give one in the zone %.40s, or delete %s", zone, o.zone, keyZone)
	}

	return r.Subnets[0].VPC, err
}

// bootImage returns the image of a machine, with an error if it does not suit.
func (s *session) bootImage(ctx context.Context, spec drivers.Spec, l *launch) (im image, err error) {
	id := ""
	if spec.Distribution != nil {
		id = drivers.Text(spec.Distribution.Settings, keyImage)
	}

	if !regexp.MustCompile(`^ami-[0-9a-f]{8,32}$`).MatchString(id) {
		return im, drivers.Invalid(keyImage,
			"give the host a distribution whose setting has the id of an AMI, like ami-0123456789abcdef0")
	}

	r, err := s.do(ctx, "DescribeImages", form{"ImageId.1": id})
	if err != nil || len(r.Images) == 0 || s.isNeighbors(r.Images[0]) {
		return im, s.missing(err, keyImage, "image", id)
	}

	im = r.Images[0]
	switch {
	case im.State == "pending":
		err = drivers.Unavailable(keyImage, "%s is still being made", id)
	case im.State != "available":
		err = drivers.Invalid(keyImage, "%s is %.40s: give another image", id, im.State)
	case l.architectures != nil && !slices.Contains(l.architectures, im.Architecture):
		err = drivers.Invalid(keyType, "%s cannot run %s, which is for %.40s", l.instanceType, id, im.Architecture)
	}

	return im, err
}

// runRequest returns the parameters of RunInstances, or all problems. It sets the session's account.
func (s *session) runRequest(ctx context.Context, spec drivers.Spec) (form, error) {
	l, settingsErr := s.resolve(ctx)
	if l == nil {
		return nil, settingsErr
	}

	im, imageErr := s.bootImage(ctx, spec, l)
	disks, diskErr := im.diskParameters(l.gibibytes)
	data, dataErr := userdata.Render(ctx, spec, im.Tags.get(tagImage) != "")
	if len(data) > maxUserData {
		dataErr = drivers.Invalid(userdata.File,
			"it is rendered to %d bytes, and EC2 takes %d: let an application do the rest", len(data), maxUserData)
	}

	if imageErr != nil {
		diskErr = nil
	}

	if err := errors.Join(settingsErr, imageErr, diskErr, dataErr); err != nil {
		return nil, err
	}

	s.at.account = cmp.Or(s.at.account, l.account)
	f := form{
		"ClientToken":                  s.Key,
		"MinCount":                     "1",
		"MaxCount":                     "1",
		"ImageId":                      im.ID,
		"InstanceType":                 l.instanceType,
		"KeyName":                      l.keyPair,
		"SubnetId":                     l.subnet,
		"Placement.AvailabilityZone":   l.zone,
		"UserData":                     base64.StdEncoding.EncodeToString(data),
		"MetadataOptions.HttpEndpoint": "enabled",
		"MetadataOptions.HttpTokens":   "required",
	}

	maps.Copy(f, disks)
	for n, id := range l.groupIDs {
		f["SecurityGroupId."+strconv.Itoa(n+1)] = id
	}

	if l.spot {
		f["InstanceMarketOptions.MarketType"] = "spot"
	}

	own := s.ownTags(tag{tagInstance, s.Key}, tag{tagName, model.CutText(spec.Host, 200)})
	f.tag(1, "instance", own)
	f.tag(2, "volume", own)
	return f, nil
}

// diskParameters makes all volumes of an image end with their instance, and gives the root volume a size unless that is
// 0.
func (im image) diskParameters(gibibytes int) (form, error) {
	f := form{}
	n := 0
	resized := false
	for _, d := range im.Disks {
		if d.Snapshot == "" && d.GiB == 0 {
			continue // an instance store
		}

		n++
		prefix := fmt.Sprintf("BlockDeviceMapping.%d.", n)
		f[prefix+"DeviceName"] = d.Device
		f[prefix+"Ebs.DeleteOnTermination"] = "true"
		f[prefix+"Ebs.SnapshotId"] = d.Snapshot
		f[prefix+"Ebs.VolumeSize"] = strconv.Itoa(d.GiB)
		if d.Device != im.RootDevice || gibibytes == 0 {
			continue
		}

		if gibibytes < d.GiB {
			return nil, drivers.Invalid(keyCapacity, "the image needs %d MiB or more", d.GiB*1024)
		}

		f[prefix+"Ebs.VolumeSize"] = strconv.Itoa(gibibytes)
		resized = true
	}

	if gibibytes > 0 && !resized {
		return nil, drivers.Invalid(keyCapacity, "the root device of the image is no EBS volume: delete this setting")
	}

	return f, nil
}
