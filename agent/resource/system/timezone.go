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
	"github.com/muster-hq/muster/internal/collection"
)

const (
	zoneDir   = "/usr/share/zoneinfo/"
	localtime = "/etc/localtime"
	zoneName  = "/etc/timezone" // of Debian; it is not created
)

type timezone struct{ machine }

func (k timezone) Parts(context.Context, string, *collection.Timezone) ([]textfile.Part, error) {
	return []textfile.Part{{Path: localtime}, valuePart(zoneName)}, nil
}

// zoneOf returns the zone that /etc/localtime names. A copy names none.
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

func (k timezone) Plan(
	ctx context.Context, _ string, a *collection.Timezone,
) (d resource.Diff, apply func() error, err error) {
	f, linkErr := k.Get(textfile.Part{Path: localtime})
	named, nameErr := k.value(zoneName)
	rules, err := os.ReadFile(zoneDir + a.Zone)
	if errors.Is(err, syscall.EISDIR) || errors.Is(err, syscall.ENOTDIR) {
		err = nil
	}

	known := bytes.HasPrefix(rules, []byte("TZif"))
	names := []string{a.Zone}
	if known { // an upgrade of tzdata replaces an alias by its zone, such as UTC by Etc/UTC
		var real string
		real, err = resolve(zoneDir + a.Zone)
		names = append(names, strings.TrimPrefix(real, zoneDir))
	}

	active := slices.Contains(names, zoneOf(f)) || (known && bytes.Equal(f.Data, rules))
	if named != "" && !slices.Contains(names, named) {
		d.Add("zone", a.Zone, named)
	}

	if !active {
		d.Add("zone", a.Zone, zoneOf(f))
	} else if !known && f.Exists {
		d = textfile.Ineffective(zoneDir + a.Zone + " is missing")
	}

	return d, func() error {
		if !known {
			return fmt.Errorf("%s has no zone %s: check its name, or install the package tzdata", zoneDir, a.Zone)
		}

		if !active {
			if err := k.Put(ctx, textfile.Part{Path: localtime}, textfile.Link(zoneDir+a.Zone)); err != nil {
				return err
			}
		}

		if named == "" {
			return nil
		}

		return k.Set(ctx, valuePart(zoneName), a.Zone)
	}, cmp.Or(linkErr, nameErr, ignoreMissing(err))
}
