package system

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	zoneDir   = "/usr/share/zoneinfo/"
	localtime = "/etc/localtime"
	zoneName  = "/etc/timezone" // of Debian; it is not created
)

type timezone struct{ machine }

func (k timezone) Parts(context.Context, string, *resourcetype.Timezone) ([]textfile.Part, error) {
	return []textfile.Part{{Path: localtime}, valuePart(zoneName)}, nil
}

// zoneOf returns the zone to which f, the file /etc/localtime, links. It returns "UTC" if the file is missing, and ""
// if it is a copy.
func zoneOf(f textfile.File) string {
	if !f.Exists {
		return "UTC"
	}

	_, zone, _ := strings.Cut(f.Link, "zoneinfo/")
	return zone
}

func (k timezone) Read(context.Context, string) (resource.State, error) {
	f, err := k.Get(textfile.Part{Path: localtime})
	return resource.State{"present": true, "zone": zoneOf(f)}, err
}

// Plan implements textfile.Kind. /etc/localtime must be a link to the zone or a copy of its rules. Debian's
// /etc/timezone must name the zone too, but only if it has a value already.
func (k timezone) Plan(
	ctx context.Context, _ string, a *resourcetype.Timezone,
) (d resource.Diff, apply func() error, err error) {
	current, linkErr := k.Get(textfile.Part{Path: localtime})
	debianZone, nameErr := k.value(zoneName)

	// rules is the content of the zone's file. names has the zone and, for an alias, the zone that it stands for.
	rules, names, zoneErr := readZone(a.Zone)
	if err := cmp.Or(linkErr, nameErr, zoneErr); err != nil {
		return d, nil, err
	}

	if debianZone != "" && !slices.Contains(names, debianZone) {
		d.Add("zone", a.Zone, debianZone)
	}

	zoneExists := rules != nil
	isActive := slices.Contains(names, zoneOf(current)) || (zoneExists && bytes.Equal(current.Data, rules))
	if !isActive {
		d.Add("zone", a.Zone, zoneOf(current))
	} else if !zoneExists && current.Exists {
		d = textfile.Ineffective(zoneDir + a.Zone + " is missing")
	}

	return d, func() error {
		if !zoneExists {
			return fmt.Errorf("%s has no zone %s: check its name, or install the package tzdata", zoneDir, a.Zone)
		}

		return k.write(ctx, a.Zone, !isActive, debianZone != "")
	}, nil
}

// readZone returns the rules of a zone, or nil if the machine does not have it, and the names that stand for it. For an
// alias these include the real zone, because an upgrade of tzdata replaces, for example, UTC with Etc/UTC.
func readZone(zone string) (rules []byte, names []string, err error) {
	rules, err = os.ReadFile(zoneDir + zone)
	if errors.Is(err, syscall.EISDIR) || errors.Is(err, syscall.ENOTDIR) {
		err = nil
	}

	if !bytes.HasPrefix(rules, []byte("TZif")) {
		return nil, []string{zone}, sys.UnlessMissing(err)
	}

	resolved, err := resolve(zoneDir + zone)
	return rules, []string{zone, strings.TrimPrefix(resolved, zoneDir)}, err
}

// write points /etc/localtime at the zone if setLink is true, and writes its name to /etc/timezone if setName is true.
func (k timezone) write(ctx context.Context, zone string, setLink, setName bool) error {
	if setLink {
		if err := k.Put(ctx, textfile.Part{Path: localtime}, textfile.Link(zoneDir+zone)); err != nil {
			return err
		}
	}

	if !setName {
		return nil
	}

	return k.Set(ctx, valuePart(zoneName), zone)
}
