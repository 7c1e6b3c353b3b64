package day

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
)

const (
	packagesPerHost = 600
	// packageLists is how many different lists of packages the hosts have. Each lacks the fixes for other packages.
	packageLists = 100
	advisories   = 6000

	vulnerableVersion = "1.2.3-1+deb12u1"
	fixedVersion      = "1.2.3-1+deb12u2"
)

// sourceName returns the source of the i-th package. Each source has two packages.
func sourceName(i int) string { return fmt.Sprintf("source%04d", i/2) }

func newDocument(command string, value any) wire.Document {
	data := model.ToJSON(value)
	return wire.Document{Command: command, Format: "json", Digest: wire.Digest(data), Value: data}
}

// packageDocuments returns the inventory of the hosts with one of the lists of packages.
func packageDocuments(list int) map[string]wire.Document {
	versions := map[string]string{}
	var sources patch.Sources
	for i := range packagesPerHost {
		p := patch.Package{Name: fmt.Sprintf("libpackage%04d", i), Version: fixedVersion, Source: sourceName(i)}
		if i/2%packageLists == list {
			p.Version = vulnerableVersion
		}

		versions[p.Name] = p.Version
		sources.Packages = append(sources.Packages, p)
	}

	return map[string]wire.Document{
		wire.CommandPackages: newDocument(wire.CommandPackages, versions),
		wire.CommandSources:  newDocument(wire.CommandSources, sources),
	}
}

// factsOf returns the facts of a machine with Debian 12.
func factsOf(name string, number int) map[string]any {
	facts := systems.Supported()[0].SampleFacts()
	facts["hostname"] = name
	facts["address"] = fmt.Sprintf("10.0.%d.%d", number/250, 1+number%250)
	facts["ip.eth0"] = facts["address"]
	return facts
}

// advisoryBundle returns a file for "muster vuln update". Half of its advisories are about installed packages.
func advisoryBundle(t testing.TB) []byte {
	records := make([]string, advisories)
	for i := range records {
		affected := "Debian:12/" + sourceName(i%(2*packagesPerHost)) + "/" + fixedVersion
		records[i] = vulntest.Record(fmt.Sprint("DEBIAN-CVE-2026-", 10000+i), vulntest.Critical, affected)
	}

	return vulntest.Bundle(t, time.Now(), records...)
}
