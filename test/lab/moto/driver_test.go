//go:build lab

package moto_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/drivers/ec2"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/lab/moto"
)

type values = map[string]any

// rig is the driver with a cloud.
type rig struct {
	*moto.Cloud
	*ec2.Driver
	t *testing.T
}

// The tests share one moto, which takes seconds to start.
func TestEC2Driver(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	cloud := moto.New(t, "../../..", listener)
	for _, test := range []struct {
		name string
		run  func(rig)
	}{
		{"WrongSettingsAreNamedAndNothingIsCreated", rig.wrongSettings},
		{"PassesTheSuiteWithCuts", rig.suite},
		{"SettingsShapeTheInstance", rig.settingsShapeTheInstance},
		{"InstanceHasEncryptedVolumesTagsAndAProfile", rig.accountPolicies},
		{"InstanceThatIsListedLateIsNeitherDoubledNorLost", rig.listedLate},
		{"OtherOrganizationsAndAccountsTouchNothing", rig.otherOwners},
		{"InstanceIsDestroyedInItsOwnRegion", rig.changedRegion},
		{"ImageIsDeletedWithItsSnapshotOnceUnused", rig.imageLife},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(rig{cloud, ec2.New(), t}) })
	}
}

func (r rig) complete(c drivers.Call, more values) drivers.Call {
	all := values{
		"ec2.accessKey": r.Keys.AccessKeyID,
		"ec2.secretKey": r.Keys.SecretAccessKey,
		"ec2.region":    moto.Region,
		"ec2.endpoint":  r.URL,
	}

	maps.Copy(all, more)
	r.must(json.Unmarshal(model.ToJSON(all), &c.Settings))
	c.Reach.Networks = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	return c
}

func (r rig) call(more values) drivers.Call {
	return r.complete(drivers.Call{Key: model.NewID(), Owner: drivers.Owner{Cluster: "here", Organization: "acme"}}, more)
}

func spec(image, userData string) drivers.Spec {
	return drivers.Spec{
		Host:         "web1",
		Distribution: &drivers.Distribution{Settings: map[string]json.RawMessage{"image": model.ToJSON(image)}},
		Render: func(context.Context, drivers.FileOf, string, map[string]any) ([]byte, error) {
			return []byte(userData), nil
		},
	}
}

func (r rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// fails checks an error, and whether it is final.
func (r rig) fails(err error, final bool, part string) {
	r.t.Helper()
	if err == nil || drivers.IsFinal(err) != final || !strings.Contains(err.Error(), part) {
		r.t.Errorf("got %v; want an error with %q that is final: %t", err, part, final)
	}
}

// launch creates a machine, and returns its call and the id of its instance.
func (r rig) launch(image string, more values) (drivers.Call, string) {
	r.t.Helper()
	c := r.call(more)
	m, err := r.Create(r.t.Context(), c, spec(image, "x"))
	r.must(err)
	c.Handle = m.Handle
	return c, m.Properties["ec2.instanceId"]
}

func (r rig) suite() {
	drivertest.Run(r.t, drivertest.Subject{
		Driver: r.Driver,
		Spec:   func(string) drivers.Spec { return spec(moto.Image, "#cloud-config\n") },
		Call:   func(c drivers.Call) drivers.Call { return r.complete(c, nil) },
		Cut: func(n int) func() bool {
			var responses atomic.Int64
			r.Break(func(req moto.Request) bool { return req.Done && responses.Add(1) == int64(n) })
			return func() bool {
				r.Break(nil)
				return responses.Load() >= int64(n)
			}
		},
	})

	if left := r.Instances("running"); len(left) > 0 {
		r.t.Errorf("%v are left", left)
	}
}

func (r rig) wrongSettings() {
	reader := r.KeysWith("ec2:Describe*")
	for _, c := range []struct {
		settings        values
		image, userData string
		want            string
	}{
		{values{
			"ec2.zone":           "eu-west-1x",
			"ec2.instanceType":   "huge",
			"ec2.keyPair":        "mine",
			"ec2.securityGroups": "default, web",
			"ec2.spot":           "yes",
		},
			"ami-00000000", strings.Repeat("x", 17000),
			"ec2.instanceType ec2.keyPair ec2.securityGroups ec2.spot ec2.zone image user-data"},
		{values{"ec2.subnet": "subnet-00000000", "vm_capacity": 1024}, moto.Image, "", "ec2.subnet vm_capacity"},
		{values{"ec2.encrypted": "yes", "ec2.volumeType": "fast", "ec2.tags": "a=b,muster:organization=other"},
			moto.Image, "", "ec2.encrypted ec2.tags ec2.volumeType"},
		{values{"ec2.instanceType": "t4g.micro"}, moto.Image, "", "ec2.instanceType"},
		{values{"ec2.securityGroups": "*"}, "debian.qcow2", "", "ec2.securityGroups image"},
		{values{"ec2.secretKey": "wrong"}, moto.Image, "", "ec2.accessKey"},
		{values{
			"ec2.accessKey": reader.AccessKeyID,
			"ec2.secretKey": reader.SecretAccessKey,
		}, moto.Image, "", "ec2.accessKey"},
		{values{"ec2.endpoint": "http://169.254.169.254"}, moto.Image, "", "ec2.endpoint"},
	} {
		_, findings := r.Check(r.t.Context(), r.call(c.settings), spec(c.image, c.userData))
		var named []string
		for _, f := range findings {
			r.t.Log(f)
			if !f.Temporary {
				named = append(named, f.Setting)
			}
		}

		slices.Sort(named)
		if strings.Join(named, " ") != c.want {
			r.t.Errorf("got findings for %v, want %s", named, c.want)
		}
	}

	if findings := r.Test(r.t.Context(), r.call(nil)); findings != nil || len(r.Instances("running")) > 0 {
		r.t.Errorf("findings: %v; instances: %v", findings, r.Instances("running"))
	}
}

func (r rig) settingsShapeTheInstance() {
	vpc := moto.Texts(r.Call("CreateVpc", "CidrBlock", "10.7.0.0/16"), "vpcId")[0]
	subnet := moto.Texts(r.Call("CreateSubnet", "VpcId", vpc, "CidrBlock", "10.7.1.0/24",
		"AvailabilityZone", "eu-west-1b"), "subnetId")[0]
	group := moto.Texts(r.Call("CreateSecurityGroup", "VpcId", vpc, "GroupName", "db", "GroupDescription", "db"),
		"groupId")[0]
	r.Call("CreateKeyPair", "KeyName", "ops", "KeyType", "ed25519")
	c, id := r.launch(moto.Image, values{
		"ec2.region":         "",
		"ec2.zone":           "eu-west-1b",
		"ec2.subnet":         subnet,
		"ec2.securityGroups": []string{group, "default"},
		"ec2.instanceType":   "m5.large",
		"ec2.keyPair":        "ops",
		"ec2.spot":           true,
		"vm_capacity":        "20000",
	})

	doc := r.Call("DescribeInstances", "InstanceId.1", id)
	volume := moto.Texts(doc, "volumeId")[0]
	doc += r.Call("DescribeVolumes", "VolumeId.1", volume)
	for _, want := range []string{subnet, "db", "default", "m5.large", "ops", "spot", "required", "web1", "20"} {
		if !strings.Contains(doc, ">"+want+"<") {
			r.t.Errorf("the instance lacks %s:\n%s", want, doc)
		}
	}

	r.must(r.Power(r.t.Context(), c, drivers.Reboot))
	c = r.complete(c, values{"ec2.region": "us-east-2", "ec2.zone": "nowhere"}) // the handle says where it is
	r.must(r.Destroy(r.t.Context(), c))
	if slices.Contains(r.Instances("running"), id) || strings.Contains(r.Call("DescribeVolumes"), volume) {
		r.t.Error("the instance or its volume is left")
	}
}

func (r rig) accountPolicies() {
	r.AddInstanceProfile("reader")
	c, id := r.launch(moto.Image, values{
		"ec2.encrypted":       true,
		"ec2.volumeType":      "gp3",
		"ec2.tags":            "team=shop, stage=prod",
		"ec2.instanceProfile": "reader",
	})

	instance := r.Call("DescribeInstances", "InstanceId.1", id)
	if !strings.Contains(instance, "instance-profile/reader<") || !strings.Contains(instance, ">shop<") {
		r.t.Errorf("the instance is:\n%s", instance)
	}

	// moto reports every volume with a size as encrypted, so only the request can show this.
	if !r.HasSeen("RunInstances", "BlockDeviceMapping.1.Ebs.Encrypted") {
		r.t.Error("the driver has not asked for encryption")
	}

	volume := r.Call("DescribeVolumes", "VolumeId.1", moto.Texts(instance, "volumeId")[0])
	for _, want := range []string{">gp3<", ">prod<"} {
		if !strings.Contains(volume, want) {
			r.t.Errorf("the volume lacks %s:\n%s", want, volume)
		}
	}

	r.must(r.Destroy(r.t.Context(), c))
}

func (r rig) listedLate() {
	ctx := r.t.Context()
	c := r.call(nil)
	c.Handle, _ = r.Check(ctx, c, spec(moto.Image, "a"))
	c.Begun = time.Now()
	r.Hide(true)
	r.Break(func(req moto.Request) bool { return req.Action == "RunInstances" && req.Done })
	_, err := r.Create(ctx, c, spec(moto.Image, "a"))
	r.fails(err, false, "does not answer")
	r.Break(nil)
	_, err = r.Create(ctx, c, spec(moto.Image, "changed"))
	r.fails(err, false, "IdempotentParameterMismatch")
	r.fails(r.Destroy(ctx, c), false, "may take until")
	m, err := r.Create(ctx, c, spec(moto.Image, "a"))
	r.must(err)
	c.Handle = m.Handle
	c.Properties = m.Properties
	_, err = r.Status(ctx, c)
	r.fails(err, false, "may take until")
	r.Hide(false)
	if all := r.Instances("running"); len(all) != 1 {
		r.t.Errorf("the instances are %v", all)
	}

	r.Call("TerminateInstances", "InstanceId.1", m.Properties["ec2.instanceId"])
	r.fails(r.Power(ctx, c, drivers.Start), true, "no longer exists")
	m, err = r.Create(ctx, c, spec(moto.Image, "a"))
	r.fails(err, true, "was terminated")
	if m.State != drivers.Gone {
		r.t.Errorf("a terminated instance is %s", m.State)
	}
}

func (r rig) otherOwners() {
	ctx := r.t.Context()
	c, id := r.launch(moto.Image, nil)
	other := c
	other.Owner.Organization = "neighbor"
	r.fails(r.Destroy(ctx, other), true, "tags")
	r.fails(r.Power(ctx, other, drivers.Off), true, "tags")
	r.fails(r.Delete(ctx, other, drivers.Found{Kind: drivers.KindMachine, Key: c.Key, Owner: c.Owner}),
		true, "not created by this organization")
	elsewhere := r.call(nil)
	elsewhere.Handle = moto.Region + "/111111111111/i-00000000000000000"
	r.fails(r.Destroy(ctx, elsewhere), true, "account 111111111111")
	_, err := r.Status(ctx, elsewhere)
	r.fails(err, true, "account 111111111111")
	r.Call("DeleteTags", "ResourceId.1", id, "Tag.1.Key", "muster:instance")
	r.fails(r.Destroy(ctx, c), true, "muster:instance="+c.Key)
	if !slices.Contains(r.Instances("running"), id) {
		r.t.Error("the instance no longer runs")
	}

	r.Call("TerminateInstances", "InstanceId.1", id)
}

func (r rig) changedRegion() {
	c, id := r.launch(moto.Image, nil)
	r.must(r.Destroy(r.t.Context(), r.complete(c, values{"ec2.region": "ap-south-1"})))
	if slices.Contains(r.Instances("running"), id) {
		r.t.Error("the instance still runs")
	}
}

func (r rig) imageLife() {
	ctx := r.t.Context()
	c, _ := r.launch(moto.Image, nil)
	r.must(r.CreateImage(ctx, c, model.Image{ID: "first", Name: "base", Description: "with nginx"}))
	r.fails(r.CreateImage(ctx, c, model.Image{ID: "second", Name: "base"}), true, "specify another name")
	all, err := r.Discover(ctx, c)
	r.must(err)
	found := all[slices.IndexFunc(all, func(f drivers.Found) bool { return f.Name == "base" })]
	snapshot := moto.Texts(r.Call("DescribeImages", "ImageId.1", found.ID), "snapshotId")[0]

	other := r.call(nil)
	other.Owner.Organization = "neighbor"
	images, err := r.Images(ctx, other)
	_, findings := r.Check(ctx, other, spec(found.ID, ""))
	if err != nil || len(images) > 0 || !strings.Contains(fmt.Sprint(findings), "has no image") {
		r.t.Errorf("another organization has the images %v (%v), and the findings %v", images, err, findings)
	}

	r.fails(r.Delete(ctx, other, drivers.Found{Kind: drivers.KindImage, ID: found.ID, Owner: other.Owner}),
		true, "not created by this organization")

	clone, _ := r.launch(found.ID, nil)
	r.fails(r.Delete(ctx, c, found), true, "is in use")
	r.must(r.Destroy(ctx, clone))
	r.must(r.Delete(ctx, c, found))
	r.must(r.Delete(ctx, c, found))
	if left := r.Call("DescribeImages") + r.Call("DescribeSnapshots"); strings.Contains(left, found.ID) ||
		strings.Contains(left, snapshot) {
		r.t.Errorf("the image or its snapshot is left:\n%s", left)
	}
}
