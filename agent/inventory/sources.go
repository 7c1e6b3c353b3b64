package inventory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/osrelease"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/systems"
)

// Sources implements Machine. Unlike Packages, it reads only the database of the distribution's own package manager,
// because the distribution's advisories say nothing about the others.
func (l Linux) Sources(ctx context.Context) (patch.Sources, error) {
	release := l.release()
	family := systems.Family(release.IDs()...)
	doc := patch.Sources{Packages: []patch.Package{}, InstallTimes: map[string]time.Time{}}
	var err error
	switch {
	case family == systems.Debian:
		err = l.addDebianSources(ctx, release, &doc)
	case family == systems.Alpine:
		err = l.addApkSources(&doc)
	case l.stamp(pkgmgr.RPMFiles()) != "":
		err = l.addRPMSources(ctx, release, &doc)
	}

	slices.SortFunc(doc.Packages, func(a, b patch.Package) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Version, b.Version))
	})

	// A package can be installed for several architectures.
	doc.Packages = slices.Compact(doc.Packages)
	doc.Kernel = l.runningKernel(doc.Packages)
	return doc, err
}

func (l Linux) addDebianSources(ctx context.Context, release osrelease.Release, doc *patch.Sources) error {
	if err := l.addDpkgSources(doc); err != nil {
		return err
	}

	return l.addAptOrigins(ctx, release, doc)
}

// addSource adds a package to doc. It omits what the source has in common with the binary package.
func addSource(doc *patch.Sources, p patch.Package, installed time.Time) {
	if p.Source == p.Name {
		p.Source = ""
	}

	if p.SourceVersion == p.Version {
		p.SourceVersion = ""
	}

	if p.Name != "" && p.Version != "" {
		doc.Packages = append(doc.Packages, p)
		doc.InstallTimes[p.Name] = installed
	}
}

// readDatabase calls each for the packages in a database of dpkg or apk, which need not exist.
func (l Linux) readDatabase(path string, each func(fields map[string]string)) error {
	f, err := os.Open(l.Root + path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}

	if err := errors.Join(readStanzas(f, each), f.Close()); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}

	return nil
}

func (l Linux) addDpkgSources(doc *patch.Sources) error {
	return l.readDatabase(pkgmgr.DpkgStatus, func(fields map[string]string) {
		// The field looks like "util-linux (2.38.1-5)".
		source, version, _ := strings.Cut(fields["Source"], " ")
		p := patch.Package{
			Name:          fields["Package"],
			Version:       fields["Version"],
			Source:        source,
			SourceVersion: strings.Trim(version, "( )"),
		}

		// dpkg writes a package's list of files when it unpacks the package.
		var installed time.Time
		for _, name := range []string{p.Name, p.Name + ":" + fields["Architecture"]} {
			if info, err := os.Stat(l.Root + "/var/lib/dpkg/info/" + name + ".list"); err == nil {
				installed = info.ModTime()
				break
			}
		}

		addSource(doc, p, installed)
	})
}

func (l Linux) addApkSources(doc *patch.Sources) error {
	return l.readDatabase(pkgmgr.ApkInstalled, func(fields map[string]string) {
		addSource(doc, patch.Package{Name: fields["P"], Version: fields["V"], Source: fields["o"]}, time.Time{})
	})
}

func (l Linux) addRPMSources(ctx context.Context, release osrelease.Release, doc *patch.Sources) error {
	const format = `%{NAME}\t%|EPOCH?{%{EPOCH}:}|%{VERSION}-%{RELEASE}\t%{SOURCERPM}\t%{INSTALLTIME}\t%{VENDOR}\t`
	text, err := l.queryRPM(ctx, format+`%|MODULARITYLABEL?{%{MODULARITYLABEL}}|\n`)
	if text == "" { // rpm knows modules since version 4.14.2
		text, err = l.queryRPM(ctx, format+`\n`)
	}

	addRPMSources(doc, release, text)
	return err
}

// addRPMSources adds the packages in the output of rpm to doc.
func addRPMSources(doc *patch.Sources, release osrelease.Release, text string) {
	// The vendor is "AlmaLinux" or "Rocky Enterprise Software Foundation". CloudLinux built AlmaLinux 8.3.
	ownVendor, _, _ := strings.Cut(cmp.Or(release["NAME"], release["ID"]), " ")
	isOwn := func(vendor string) bool {
		return strings.HasPrefix(strings.ToLower(vendor), strings.ToLower(ownVendor)) || vendor == "CloudLinux"
	}

	for line := range strings.Lines(text) {
		f := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(f) != 6 || f[0] == "gpg-pubkey" {
			continue
		}

		p := patch.Package{Name: f[0], Version: strings.TrimPrefix(f[1], "0:")}
		p.Source, p.SourceVersion = pkgmgr.CutVersion(strings.TrimSuffix(f[2], ".src.rpm"))
		if strings.HasSuffix(p.Version, ":"+p.SourceVersion) { // the name of a source package has no epoch
			p.SourceVersion = ""
		}

		if vendor := f[4]; !isOwn(vendor) {
			p.Origin = originText(strings.Replace(vendor, "(none)", "no vendor", 1))
		}

		// The label is NAME:STREAM:VERSION:CONTEXT.
		if label := strings.Split(f[5], ":"); len(label) > 1 {
			p.Module = label[0] + ":" + label[1]
		}

		seconds, _ := strconv.ParseInt(f[3], 10, 64) // rpm prints a number
		addSource(doc, p, time.Unix(seconds, 0))
	}
}

// originText makes the name that a third party has chosen fit for the document.
func originText(name string) string {
	return cmp.Or(fmt.Sprintf("%.60s", strings.Join(strings.Fields(strings.ToValidUTF8(name, "?")), " ")), "unknown")
}

var (
	// debianKernelVersion matches the version of the package in a Debian kernel's description of itself.
	debianKernelVersion = regexp.MustCompile(` Debian (\d\S+) \(`)
	// alpineKernelRelease matches a release such as 6.6.52-0-lts, which is from linux-lts 6.6.52-r0.
	alpineKernelRelease = regexp.MustCompile(`^([\d.]+)-(\d+)-(\w+)$`)
)

// runningKernel returns the running kernel with its package, or nil if the kernel is not this system's own.
func (l Linux) runningKernel(packages []patch.Package) *patch.Kernel {
	release := readText(l.Root + "/proc/sys/kernel/osrelease")
	if release == "" || container(l.Root) != "" {
		return nil
	}

	// Debian and Alpine can replace a kernel without changing the package's name, so the kernel must tell its version.
	kernel := &patch.Kernel{Release: release}
	debian := debianKernelVersion.FindStringSubmatch(readText(l.Root + "/proc/sys/kernel/version"))
	alpine := alpineKernelRelease.FindStringSubmatch(release)
	for _, p := range packages {
		isRPMKernel := strings.HasPrefix(p.Name, "kernel") && (p.Name == "kernel" || strings.HasSuffix(p.Name, "-core"))
		switch {
		case strings.Replace(p.Name, "-unsigned", "", 1) == "linux-image-"+release:
			if debian != nil {
				p.Version = debian[1]
			}
		case alpine != nil && p.Name == "linux-"+alpine[3] && strings.Contains(p.Version, "-r"):
			p.Version = alpine[1] + "-r" + alpine[2]
		case isRPMKernel && isRPMKernelOf(p, release):
		default:
			continue
		}

		p.SourceVersion = ""
		kernel.Package = p
	}

	return kernel
}

// isRPMKernelOf reports whether a package has the kernel with a release such as 5.14.0-427.13.1.el9_4.x86_64+rt.
func isRPMKernelOf(p patch.Package, release string) bool {
	architecture, ok := strings.CutPrefix(release, p.Version+".")
	_, variant, _ := strings.Cut(architecture, "+")
	if variant == "" && strings.Contains(p.Version, ".rt") {
		variant = "rt"
	}

	return ok && (p.Name == "kernel" || p.Name == strings.TrimSuffix("kernel-"+variant, "-")+"-core")
}
