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

// launch holds the options for a new instance, together with what EC2 reports about them.
type launch struct {
	options
	account       string
	groupIDs      []string
	architectures []string // of the instance type
}

// Test implements drivers.Tester. If the platform has no region, it looks up nothing and tests the credentials against
// us-east-1, because hosts may set their own region.
func (*Driver) Test(ctx context.Context, c drivers.Call) []drivers.Finding {
	region, err := regionOf(c.Settings)
	if err == nil && region == "" {
		c.Handle = handle{region: "us-east-1"}.String()
	}

	_, err = withSession(c, func(s *session) (*launch, error) {
		if region != "" {
			return s.resolve(ctx)
		}

		_, optionsErr := parseOptions(c.Settings)
		_, err := s.do(ctx, "DescribeAvailabilityZones", nil)
		return nil, errors.Join(err, optionsErr)
	})

	return drivers.Findings(err)
}

// Check implements drivers.Checker. It validates the settings, and sends the launch request as a dry run so that EC2
// checks the permissions too. The returned handle has the region and account.
//
// The handle is the string by which later calls find the machine.
func (*Driver) Check(ctx context.Context, c drivers.Call, spec drivers.Spec) (string, []drivers.Finding) {
	checkedHandle, err := withSession(c, func(s *session) (string, error) {
		request, err := s.runRequest(ctx, spec)
		if err != nil {
			return "", err
		}

		request["DryRun"] = "true"

		// An empty parameter is omitted. The client token, which makes the launch idempotent, is saved for the real request.
		request["ClientToken"] = ""
		_, err = s.do(ctx, "RunInstances", request)
		if err == nil {
			return "", drivers.Invalid(s.addressKey(), "the endpoint ignores DryRun, and has created an instance")
		}

		// EC2 reports a successful dry run as an error with this code.
		if codeOf(err) != "DryRunOperation" {
			return "", err
		}

		return s.handle.String(), nil
	})

	return checkedHandle, drivers.Findings(err)
}

// resolve asks EC2 for the zone, instance type, key pair and network that the settings name, and returns all problems
// joined in one error. The result is nil only if the first request fails, such as when the credentials are wrong.
func (s *session) resolve(ctx context.Context) (*launch, error) {
	o, optionsErr := parseOptions(s.Settings)

	// This first request also tests the credentials and the endpoint. If it fails, the others would too.
	zones, err := s.do(ctx, "DescribeAvailabilityZones", nil)
	if err != nil {
		return nil, errors.Join(err, optionsErr)
	}

	result := &launch{options: o}
	errs := []error{optionsErr}
	if o.zone != "" && !slices.Contains(zones.Zones, o.zone) {
		errs = append(errs, drivers.Invalid(keyZone, "%s has no zone %.40q: specify one of %.200s",
			s.handle.region, o.zone, strings.Join(zones.Zones, ", ")))
	}

	if r, err := s.do(ctx, "DescribeInstanceTypes", form{"InstanceType.1": o.instanceType}); err == nil &&
		len(r.Architectures) > 0 {
		result.architectures = r.Architectures
	} else {
		errs = append(errs, s.lookupError(err, keyType, "instance type", o.instanceType))
	}

	if o.keyPair != "" {
		if r, err := s.do(ctx, "DescribeKeyPairs", form{"KeyName.1": o.keyPair}); err != nil || len(r.KeyPairs) == 0 {
			errs = append(errs, s.lookupError(err, keyKeyPair, "key pair", o.keyPair))
		}
	}

	return result, errors.Join(append(errs, s.resolveNetwork(ctx, result))...)
}

// lookupError returns the error for a lookup that failed or found nothing. If EC2 rejected the name or listed no
// result, the error is final and names the setting key. Any other err is returned unchanged.
func (s *session) lookupError(err error, key, what, name string) error {
	if err != nil && !strings.HasPrefix(codeOf(err), "Invalid") {
		return err
	}

	return drivers.Invalid(key, "the account has no %s %.100q in %s", what, name, s.handle.region)
}

// resolveNetwork looks up the security groups, by name or id, in the VPC of the instance's subnet or in the default
// VPC. It stores their ids and their owner's account in l, and returns all problems joined in one error.
func (s *session) resolveNetwork(ctx context.Context, l *launch) error {
	vpc, err := s.vpcOf(ctx, l.options)

	// With a VPC, err is only about the subnet's zone, and is reported together with the other problems.
	if vpc == "" {
		return err
	}

	errs := []error{err}
	for _, name := range l.groups {
		filterName := "group-name"
		name = strings.TrimSpace(name)
		if strings.HasPrefix(name, "sg-") { // EC2 reserves this prefix for ids
			filterName = "group-id"
		}

		// Empty parameters are omitted, which would drop the filter's value. A space matches no group.
		r, err := s.do(ctx, "DescribeSecurityGroups", filters("vpc-id", vpc, filterName, cmp.Or(name, " ")))
		if err != nil || len(r.Groups) == 0 {
			errs = append(errs, s.lookupError(err, keyGroups, "security group in "+truncate(vpc)+" that is called", name))
			continue
		}

		l.groupIDs = append(l.groupIDs, r.Groups[0].ID)
		l.account = truncate(r.Groups[0].Owner)
	}

	return errors.Join(errs...)
}

// vpcOf returns the id of the VPC in which the instance will run: the VPC of the configured subnet, or the account's
// default VPC. If the subnet is in the wrong zone, it returns both the VPC and an error, so that the caller can still
// check the security groups.
func (s *session) vpcOf(ctx context.Context, o options) (string, error) {
	if o.subnet == "" {
		r, err := s.do(ctx, "DescribeVpcs", filters("is-default", "true"))
		if err != nil {
			return "", err
		}

		if len(r.VPCs) == 0 || r.VPCs[0] == "" {
			return "", drivers.Invalid(keySubnet,
				"the account has no default VPC in %s: specify the id of a subnet", s.handle.region)
		}

		return r.VPCs[0], nil
	}

	r, err := s.do(ctx, "DescribeSubnets", form{"SubnetId.1": o.subnet})
	if err != nil || len(r.Subnets) == 0 || r.Subnets[0].VPC == "" {
		return "", s.lookupError(err, keySubnet, "subnet", o.subnet)
	}

	if zone := r.Subnets[0].Zone; o.zone != "" && zone != o.zone {
		err = drivers.Invalid(keySubnet, "it is in %.40s: specify one in the zone %.40s, or delete %s", zone, o.zone, keyZone)
	}

	return r.Subnets[0].VPC, err
}

// bootImage returns the AMI that the host's distribution names. It returns a temporary error while the image is still
// being created, and a final error if it is missing, unusable or built for another architecture. An image of another
// Muster organization is reported as missing.
func (s *session) bootImage(ctx context.Context, spec drivers.Spec, l *launch) (im image, err error) {
	id := ""
	if spec.Distribution != nil {
		id = drivers.Text(spec.Distribution.Settings, keyImage)
	}

	if !regexp.MustCompile(`^ami-[0-9a-f]{8,32}$`).MatchString(id) {
		return im, drivers.Invalid(keyImage,
			"assign the host a distribution whose setting has the id of an AMI, like ami-0123456789abcdef0")
	}

	r, err := s.do(ctx, "DescribeImages", form{"ImageId.1": id})
	if err != nil || len(r.Images) == 0 || s.isForeignImage(r.Images[0]) {
		return im, s.lookupError(err, keyImage, "image", id)
	}

	im = r.Images[0]
	switch {
	case im.State == "pending":
		err = drivers.Unavailable(keyImage, "%s is still being made", id)
	case im.State != "available":
		err = drivers.Invalid(keyImage, "%s is %.40s: specify another image", id, im.State)
	// architectures is nil if the instance type could not be looked up, which is reported separately.
	case l.architectures != nil && !slices.Contains(l.architectures, im.Architecture):
		err = drivers.Invalid(keyType, "%s cannot run %s, which is for %.40s", l.instanceType, id, im.Architecture)
	}

	return im, err
}

// runRequest validates a machine's settings against EC2 and builds the parameters of the RunInstances request. It
// returns all problems joined in one error, and on success records the AWS account in the session's handle. The call's
// key, which is the machine's unique id, is sent as the client token. That makes the request idempotent.
func (s *session) runRequest(ctx context.Context, spec drivers.Spec) (form, error) {
	resolved, settingsErr := s.resolve(ctx)

	// EC2 could not be queried at all. After other problems, go on and collect the rest.
	if resolved == nil {
		return nil, settingsErr
	}

	im, imageErr := s.bootImage(ctx, spec, resolved)
	disks, diskErr := im.diskParameters(resolved.options)

	// The tag marks an image that Muster created from a machine. It still has that machine's identity, so it needs the
	// first-boot script.
	data, dataErr := userdata.Render(ctx, spec, im.Tags.get(tagImage) != "")
	if len(data) > maxUserData {
		dataErr = drivers.Invalid(userdata.File,
			"it is rendered to %d bytes, and EC2 takes %d: let an application do the rest", len(data), maxUserData)
	}

	// Without a usable image, a problem with its disks would only be a consequence.
	if imageErr != nil {
		diskErr = nil
	}

	if err := errors.Join(settingsErr, imageErr, diskErr, dataErr); err != nil {
		return nil, err
	}

	s.handle.account = cmp.Or(s.handle.account, resolved.account)
	params := form{
		"ClientToken":                  s.Key,
		"MinCount":                     "1",
		"MaxCount":                     "1",
		"ImageId":                      im.ID,
		"InstanceType":                 resolved.instanceType,
		"KeyName":                      resolved.keyPair,
		"SubnetId":                     resolved.subnet,
		"Placement.AvailabilityZone":   resolved.zone,
		"UserData":                     base64.StdEncoding.EncodeToString(data),
		"MetadataOptions.HttpEndpoint": "enabled",
		"MetadataOptions.HttpTokens":   "required",
	}

	maps.Copy(params, disks)
	for n, id := range resolved.groupIDs {
		params["SecurityGroupId."+strconv.Itoa(n+1)] = id
	}

	if resolved.spot {
		params["InstanceMarketOptions.MarketType"] = "spot"
	}

	if strings.HasPrefix(resolved.profile, "arn:") {
		params["IamInstanceProfile.Arn"] = resolved.profile
	} else {
		params["IamInstanceProfile.Name"] = resolved.profile
	}

	// Later calls find the instance by Muster's own tags.
	instanceTags := append(s.ownTags(tag{tagInstance, s.Key}), resolved.tags...)
	if instanceTags.get(tagName) == "" {
		instanceTags = append(instanceTags, tag{tagName, model.CutText(spec.Host, 200)})
	}

	params.tag(1, "instance", instanceTags)
	params.tag(2, "volume", instanceTags)
	return params, nil
}

// diskParameters returns the RunInstances parameters that make EC2 delete all of the image's EBS volumes with the
// instance, and that set their type and encryption. If the options have a size, it also resizes the root volume, which
// must be an EBS volume and cannot shrink.
func (im image) diskParameters(o options) (form, error) {
	gibibytes := o.gibibytes
	params := form{}
	n := 0
	resized := false
	for _, d := range im.Disks {
		if d.Snapshot == "" && d.GiB == 0 {
			continue // an instance store
		}

		n++
		prefix := fmt.Sprintf("BlockDeviceMapping.%d.", n)
		params[prefix+"DeviceName"] = d.Device
		params[prefix+"Ebs.DeleteOnTermination"] = "true"
		params[prefix+"Ebs.SnapshotId"] = d.Snapshot
		params[prefix+"Ebs.VolumeSize"] = strconv.Itoa(d.GiB)
		params[prefix+"Ebs.VolumeType"] = o.volumeType
		if o.encrypted { // EC2 refuses false for a snapshot that is encrypted
			params[prefix+"Ebs.Encrypted"] = "true"
		}

		if d.Device != im.RootDevice || gibibytes == 0 {
			continue
		}

		if gibibytes < d.GiB {
			return nil, drivers.Invalid(keyCapacity, "the image needs %d MiB or more", d.GiB*1024)
		}

		params[prefix+"Ebs.VolumeSize"] = strconv.Itoa(gibibytes)
		resized = true
	}

	if gibibytes > 0 && !resized {
		return nil, drivers.Invalid(keyCapacity, "the root device of the image is not an EBS volume: delete this setting")
	}

	return params, nil
}
