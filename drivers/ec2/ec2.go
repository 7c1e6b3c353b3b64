// Package ec2 is the driver that creates machines on Amazon EC2. It calls EC2's query API directly and stores no state:
// each call finds its instance by tags. See DESIGN.md.
package ec2

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/userdata"
	"github.com/muster-hq/muster/fsm/model"
)

// Class is the class name of platforms that use this driver.
const Class = drivers.ClassPrefix + "AmazonEc2Driver"

// Keys of settings.
const (
	keyAccess     = "ec2.accessKey"
	keySecret     = "ec2.secretKey"
	keyRegion     = "ec2.region"
	keyEndpoint   = "ec2.endpoint"
	keyZone       = "ec2.zone"
	keyType       = "ec2.instanceType"
	keyGroups     = "ec2.securityGroups"
	keyKeyPair    = "ec2.keyPair"
	keySubnet     = "ec2.subnet"
	keySpot       = "ec2.spot"
	keyEncrypted  = "ec2.encrypted"
	keyVolumeType = "ec2.volumeType"
	keyTags       = "ec2.tags"
	keyProfile    = "ec2.instanceProfile"
	keyCapacity   = "vm_capacity"
	keyImage      = model.FlavorImage
)

const (
	defaultType  = "t3.micro"
	defaultGroup = "default"

	// visibleWithin is how long EC2 may take to list a new instance.
	visibleWithin = 5 * time.Minute
	// pollInterval is the interval of queries for console output and for an image that is being made.
	pollInterval = 5 * time.Second
)

// Driver implements drivers.Driver, and the optional interfaces for checks, power, output, images and orphans.
type Driver struct{}

// New returns a driver.
func New() *Driver { return &Driver{} }

// Describe implements drivers.Driver.
func (*Driver) Describe() drivers.Description {
	return drivers.Description{
		Name:         "EC2",
		Text:         "instances of Amazon EC2",
		Connection:   keyAccess,
		EnrollWithin: 15 * time.Minute,
		StopWithin:   15 * time.Minute,
		ListEvery:    5 * time.Minute,
		AtCreate: []string{
			keyRegion, keyZone, keyType, keyGroups, keyKeyPair, keySubnet, keySpot, keyCapacity,
			keyEncrypted, keyVolumeType, keyTags, keyProfile,
		},
		// A user who could choose an instance profile for one host would gain the profile's permissions.
		PlatformOnly: []string{keyEndpoint, keyProfile},
		Lacks:        []drivers.Action{drivers.Pause, drivers.Resume},
	}
}

// Defaults implements drivers.Defaulter. A new platform gets the first-boot template, and a parameter for each EC2
// setting.
//
// A platform is a configured EC2 account in Muster. A parameter declares a setting with its default value and JSON
// schema.
func (*Driver) Defaults() drivers.Defaults {
	const text = `{"type":"string"}`
	d := drivers.Defaults{Files: userdata.PlatformFiles()}
	for _, p := range []struct{ key, name, value, schema, description string }{
		{keyAccess, "Access key", `""`, text, "id of the access key of an IAM user"},
		{keySecret, "Secret key", `""`, `{"type":"string","secret":true}`, "its secret"},
		{keyRegion, "Region", `""`, text, "like eu-west-1; default: the zone's region"},
		{keyZone, "Zone", `""`, text, "like eu-west-1a; default: the subnet's zone, or any"},
		{keyType, "Instance type", strconv.Quote(defaultType), text, "it must have the architecture of the image"},
		{keyGroups, "Security groups", strconv.Quote(defaultGroup), text, "names or ids, separated by commas"},
		{keySubnet, "Subnet", `""`, text, "id of a subnet; default: one of the default VPC"},
		{keyKeyPair, "Key pair", `""`, text, "name of a key pair for ssh"},
		{keySpot, "Spot instance", `false`, `{"type":"boolean"}`,
			"cheaper, but it cannot be stopped, and EC2 may terminate it"},
		{keyCapacity, "Disk size", `null`, `{"type":"integer","minimum":1}`,
			"in MiB, rounded up to GiB; default: the size of the image"},
		{keyEncrypted, "Encrypt volumes", `false`, `{"type":"boolean"}`,
			"with the account's default key; if false, the image and the account decide"},
		{keyVolumeType, "Volume type", `""`, text, "like gp3; default: the type in the image"},
		{keyTags, "Tags", `""`, text, "for instances and volumes, as KEY=VALUE, separated by commas"},
		{keyProfile, "Instance profile", `""`, text, "name or ARN; only the platform or its organization may set it"},
		{keyEndpoint, "Endpoint", `""`, text, "URL of the API; default: the region's endpoint"},
	} {
		d.Parameters = append(d.Parameters, model.Parameter{
			Key:         p.key,
			Name:        p.name,
			Description: p.description,
			Value:       json.RawMessage(p.value),
			Schema:      json.RawMessage(p.schema),
		})
	}

	return d
}

// handle identifies a machine on EC2. Check fills in the region and account, and Create adds the instance's id.
type handle struct{ region, account, id string }

func parseHandle(text string) (h handle) {
	h.region, text, _ = strings.Cut(text, "/")
	h.account, h.id, _ = strings.Cut(text, "/")
	return h
}

func (h handle) String() string { return h.region + "/" + h.account + "/" + h.id }

// regionIn returns the region name at the start of text, such as eu-west-1 for the zone eu-west-1a, or "".
func regionIn(text string) string {
	return regexp.MustCompile(`^[a-z]{2,8}(-[a-z]{1,16}){1,3}-[0-9]{1,2}`).FindString(text)
}

// regionOf returns the region that the settings name, or "".
func regionOf(settings map[string]json.RawMessage) (string, error) {
	region := drivers.Text(settings, keyRegion)
	zone := drivers.Text(settings, keyZone)
	switch {
	case region != regionIn(region):
		return "", drivers.Invalid(keyRegion, "specify a region like eu-west-1")
	case zone != "" && regionIn(zone) == "":
		return "", drivers.Invalid(keyZone, "specify a zone like eu-west-1a")
	case zone != "" && region != "" && regionIn(zone) != region:
		return "", drivers.Invalid(keyZone, "%.40s is not in the region %s: change it, or %s", zone, region, keyRegion)
	}

	return cmp.Or(region, regionIn(zone)), nil
}

func endpointOf(settings map[string]json.RawMessage, region string) (string, error) {
	text := drivers.Text(settings, keyEndpoint)
	switch {
	case text == "" && strings.HasPrefix(region, "cn-"):
		return "https://ec2." + region + ".amazonaws.com.cn/", nil
	case text == "":
		return "https://ec2." + region + ".amazonaws.com/", nil
	}

	u, err := url.Parse(text)
	if err != nil || !isEndpointURL(u) {
		return "", drivers.Invalid(keyEndpoint, "specify a URL like https://ec2.eu-west-1.amazonaws.com, or none")
	}

	u.Path = cmp.Or(u.Path, "/")
	return u.String(), nil
}

// options holds the settings for a new instance.
type options struct {
	instanceType, zone, subnet, keyPair string
	volumeType, profile                 string
	groups                              []string
	tags                                tags
	spot, encrypted                     bool
	gibibytes                           int // 0: the size of the image
}

// parseOptions reads the settings for a new instance, without contacting EC2. It returns all problems joined in one
// error. Security groups may be a JSON list or a comma-separated string. The disk size is set in MiB and rounded up to
// GiB.
func parseOptions(settings map[string]json.RawMessage) (options, error) {
	text := func(key string) string { return drivers.Text(settings, key) }
	o := options{
		instanceType: cmp.Or(text(keyType), defaultType),
		zone:         text(keyZone),
		subnet:       text(keySubnet),
		keyPair:      text(keyKeyPair),
		volumeType:   text(keyVolumeType),
		profile:      text(keyProfile),
	}

	var errs []error
	if json.Unmarshal(settings[keyGroups], &o.groups) != nil || len(o.groups) == 0 {
		o.groups = strings.Split(cmp.Or(text(keyGroups), defaultGroup), ",")
	}

	if len(o.groups) > 16 {
		o.groups = nil
		errs = append(errs, drivers.Invalid(keyGroups, "specify at most 16 groups"))
	}

	isTrue := func(key string) bool {
		if !slices.Contains([]string{"true", "false", ""}, text(key)) {
			errs = append(errs, drivers.Invalid(key, "specify true or false"))
		}

		return text(key) == "true"
	}

	o.spot = isTrue(keySpot)
	o.encrypted = isTrue(keyEncrypted)

	// The other types need a number of IOPS, or can't be a root volume.
	if !slices.Contains([]string{"", "gp2", "gp3", "standard"}, o.volumeType) {
		errs = append(errs, drivers.Invalid(keyVolumeType, "specify gp3, gp2 or standard"))
	}

	var err error
	o.tags, err = parseTags(text(keyTags))
	errs = append(errs, err)

	if size, err := strconv.ParseInt(text(keyCapacity), 10, 32); err == nil && size > 0 {
		o.gibibytes = int((size + 1023) / 1024)
	} else if text(keyCapacity) != "" {
		errs = append(errs, drivers.Invalid(keyCapacity, "specify a positive whole number of MiB, without a unit"))
	}

	return o, errors.Join(errs...)
}

// parseTags parses the setting ec2.tags.
func parseTags(text string) (parsed tags, err error) {
	const maxTags = 40 // EC2 allows 50, including Muster's own
	if text == "" {
		return nil, nil
	}

	for pair := range strings.SplitSeq(text, ",") {
		key, value, _ := strings.Cut(pair, "=")
		key = strings.TrimSpace(key)
		value = strings.TrimSpace(value)
		prefix, _, hasPrefix := strings.Cut(strings.ToLower(key), ":")
		switch {
		case key == "" || value == "" || parsed.get(key) != "" || len(parsed) == maxTags:
			return nil, drivers.Invalid(keyTags, "specify up to %d different tags like team=shop,stage=prod", maxTags)
		// Muster decides by its own tags which organization an instance belongs to.
		case hasPrefix && (prefix == "muster" || prefix == "aws"):
			return nil, drivers.Invalid(keyTags, "the prefix %s: is reserved: rename the tag %.40q", prefix, key)
		}

		parsed = append(parsed, tag{key, value})
	}

	return parsed, nil
}

// isEndpointURL reports whether u is an HTTP or HTTPS URL with a host, and without credentials or a query.
func isEndpointURL(u *url.URL) bool {
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Hostname() != "" && u.User == nil && u.RawQuery == ""
}
