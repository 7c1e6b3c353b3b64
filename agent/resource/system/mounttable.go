package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func escapeField(text string) string {
	return strings.NewReplacer(" ", `\040`, "\t", `\011`, `\`, `\134`).Replace(text)
}

// octalEscape matches what mount(8) reads as one byte.
var octalEscape = regexp.MustCompile(`\\[0-3][0-7]{2}`)

// tableFields splits a line of fstab or mountinfo.
func tableFields(line string) []string {
	fields := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' || r == '\n' })
	for i, field := range fields {
		if strings.Contains(field, `\`) {
			fields[i] = octalEscape.ReplaceAllStringFunc(field, func(escape string) string {
				code, _ := strconv.ParseUint(escape[1:], 8, 8) // the pattern has checked it
				return string([]byte{byte(code)})
			})
		}
	}

	return fields
}

// parseFstabLine returns the zero value for a comment.
func parseFstabLine(line string) resourcetype.Mount {
	f := append(tableFields(line), make([]string, 6)...)
	if f[1] == "" || strings.HasPrefix(f[0], "#") {
		return resourcetype.Mount{}
	}

	dump, _ := strconv.Atoi(f[4]) // both are optional
	pass, _ := strconv.Atoi(f[5])
	return resourcetype.Mount{
		Device:  f[0],
		Path:    path.Clean(f[1]),
		FSType:  cmp.Or(f[2], "auto"),
		Options: cmp.Or(f[3], "defaults"),
		Dump:    dump,
		Pass:    pass,
	}
}

func fstabLine(a *resourcetype.Mount) string {
	return fmt.Sprintf("%s %s %s %s %d %d",
		escapeField(a.Device), escapeField(a.Path), a.FSType, escapeField(a.Options), a.Dump, a.Pass)
}

// fstabPart returns the entries for a mount point, including those that name it through symbolic links.
func (k mounts) fstabPart(point string) textfile.Part {
	return textfile.Part{
		Path: "/etc/fstab",
		Select: func(lines []string) []int {
			realPath := k.newPathResolver()
			wanted := realPath(point)
			return textfile.Where(func(line string) bool { return realPath(parseFstabLine(line).Path) == wanted })(lines)
		},
		Place: func(lines []string) (int, string) { // mount -a follows the order of the file
			realPath := k.newPathResolver()
			parent := realPath(point) + "/"
			if i := slices.IndexFunc(lines, func(line string) bool {
				return strings.HasPrefix(realPath(parseFstabLine(line).Path), parent)
			}); i >= 0 {
				return i, ""
			}

			return len(lines), ""
		},
	}
}

// newPathResolver returns a function that follows the links in the path of a mount point, which need not exist. It
// doesn't touch other mount points, whose servers may be down. It also doesn't follow a link that a user could have
// created, because the user could then choose which entry of fstab the agent replaces.
func (k mounts) newPathResolver() func(name string) string {
	isMounted := map[string]bool{}
	table, _ := os.ReadFile("/proc/self/mounts") // without it, mount points are examined like other directories
	for line := range strings.Lines(string(table)) {
		isMounted[parseFstabLine(line).Path] = true
	}

	return func(name string) string {
		if !path.IsAbs(name) {
			return name
		}

		resolved := "/"
		rest := strings.Split(name, "/")
		for links := 0; len(rest) > 0; {
			dir := resolved
			resolved = path.Join(dir, rest[0])
			rest = rest[1:]
			if isMounted[resolved] || links == maxLinks {
				continue
			}

			target, err := os.Readlink(resolved)
			if err != nil || k.Machine.CheckProtected(dir) != nil {
				continue
			}

			links++
			rest = append(strings.Split(target, "/"), rest...)
			resolved = dir
			if path.IsAbs(target) {
				resolved = "/"
			}
		}

		return resolved
	}
}

// liveMount is a line of proc_pid_mountinfo(5).
type liveMount struct {
	resourcetype.Mount
	id, parent string
	number     string // of the device
	root       string // the directory of the file system that is mounted
	flags      string // the options that belong to the mount point
	bindOf     string // where an earlier mount shows the same directory, or ""
	image      string // the file behind a loop device, or ""
}

// resolve follows the links of a path, and returns other strings and missing paths as they are.
func resolve(name string) (string, error) {
	if !path.IsAbs(name) {
		return name, nil
	}

	real, err := filepath.EvalSymlinks(name)
	return cmp.Or(real, name), sys.UnlessMissing(err)
}

// mountedAt returns the uppermost mount on a path, or nil. It does not touch a mounted file system, whose server may be
// down.
func mountedAt(point string) (*liveMount, error) {
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}

	top := findMount(string(table), point)
	if top == nil {
		if point, err = resolve(point); err != nil {
			return nil, err
		}

		top = findMount(string(table), point)
	}

	if top == nil || !strings.HasPrefix(top.Device, "/dev/loop") {
		return top, nil
	}

	image, err := os.ReadFile("/sys/block/" + path.Base(top.Device) + "/loop/backing_file")
	top.image = strings.TrimSuffix(string(image), "\n")
	return top, sys.UnlessMissing(err)
}

// awaitsAccess reports whether the automounter serves a path.
func awaitsAccess(point string) (bool, error) {
	table, err := os.ReadFile("/proc/self/mounts")
	return strings.Contains(string(table), " "+escapeField(point)+" autofs "), err
}

// stableDeviceName returns the link with the UUID of a device, if udev has made one. After a boot /dev/sdb may be
// another disk.
func stableDeviceName(device string) (string, error) {
	const dir = "/dev/disk/by-uuid/"
	links, err := os.ReadDir(dir)
	for _, link := range links {
		if real, err := resolve(dir + link.Name()); err != nil || real == device {
			return dir + link.Name(), err
		}
	}

	return device, sys.UnlessMissing(err)
}

// findMount returns the topmost mount at point in table, which is the content of /proc/self/mountinfo, or nil. It
// ignores autofs placeholders. The kernel does not mark bind mounts, so a mount counts as one if an earlier mount of
// the same device shows the same directory.
func findMount(table, point string) (top *liveMount) {
	var earlier []*liveMount
	for line := range strings.Lines(table) {
		before, after, _ := strings.Cut(line, " - ")
		mountFields := tableFields(before)
		fsFields := tableFields(after)
		if len(mountFields) < 6 || len(fsFields) < 3 || fsFields[0] == "autofs" {
			continue
		}

		m := &liveMount{
			id:     mountFields[0],
			parent: mountFields[1],
			number: mountFields[2],
			root:   mountFields[3],
			flags:  mountFields[5],
		}

		m.Mount = resourcetype.Mount{
			Path:    mountFields[4],
			FSType:  fsFields[0],
			Device:  fsFields[1],
			Options: mountFields[5] + strings.TrimPrefix(","+fsFields[2], ",rw"),
		}

		// A later line is on top, unless it is the parent of the mount that was found so far.
		if m.Path == point && (top == nil || top.parent != m.id) {
			top = m
			for _, other := range slices.Backward(earlier) {
				if rest, below := strings.CutPrefix(m.root+"/", strings.TrimSuffix(other.root, "/")+"/"); below &&
					other.number == m.number {
					m.bindOf = path.Join(other.Path, rest)
				}
			}
		}

		earlier = append(earlier, m)
	}

	return top
}

// attributes returns the declaration that would produce this mount.
func (l *liveMount) attributes() *resourcetype.Mount {
	if l.bindOf != "" {
		return &resourcetype.Mount{Path: l.Path, Device: l.bindOf, FSType: "none", Options: "bind," + l.flags}
	}

	return &resourcetype.Mount{Path: l.Path, Device: cmp.Or(l.image, l.Device), FSType: l.FSType, Options: l.Options}
}

// sameDevice reports whether the declared source is what is mounted. One device has many names, so it resolves UUID=
// and LABEL=, symbolic links, and the image behind a loop device. For a bind mount it compares the two paths' inodes.
func (k mounts) sameDevice(ctx context.Context, a *resourcetype.Mount, live *liveMount) (bool, error) {
	device := a.Device
	tag, _, _ := strings.Cut(device, "=")
	switch {
	case a.HasOption("bind"):
		source, sourceErr := os.Stat(device)
		target, err := os.Stat(a.Path)
		return sourceErr == nil && err == nil && os.SameFile(source, target), cmp.Or(sys.UnlessMissing(sourceErr), err)
	case a.FSType == live.FSType && hasNoSource(a.FSType):
		return true, nil
	case slices.Contains([]string{"UUID", "LABEL", "PARTUUID", "PARTLABEL"}, tag):
		out, err := k.Run(ctx, sys.Command{Argv: []string{"findfs", strings.ReplaceAll(device, `"`, "")}})
		if exit, ok := errors.AsType[*resource.ExitError](err); ok && exit.Code == 1 {
			return false, nil
		} else if err != nil {
			return false, err
		}

		device = strings.TrimSpace(out)
	}

	wanted, wantedErr := resolve(device)
	found, err := resolve(live.Device)
	return path.Clean(wanted) == path.Clean(found) || wanted == live.image, cmp.Or(wantedErr, err)
}

// sameType reports whether the mounted file system has the declared type. It allows for types that the kernel names
// differently, such as nfs4 for nfs.
func sameType(a *resourcetype.Mount, live *liveMount) bool {
	return a.FSType == "auto" || a.HasOption("bind") || strings.HasPrefix(live.FSType, a.FSType) ||
		strings.HasPrefix(live.FSType, "fuse")
}

// optionsInEffect returns the declared options, with each one that the kernel contradicts replaced by the kernel's
// value. It compares only options that the kernel reports reliably. The others are kept, so that adopting the drift
// does not remove options such as nofail from fstab.
//
// The result equals a.Options if the mount is as declared. Adopting drift makes the observed value the desired one.
func optionsInEffect(a *resourcetype.Mount, live *liveMount) string {
	options := strings.Split(a.Options, ",")
	replace := func(declared, found string) {
		options = append(slices.DeleteFunc(options, func(o string) bool {
			return o == declared || strings.HasPrefix(o, declared+"=")
		}), found)
	}

	// flags holds the expected value of each flag to compare. A mount is writable by default, but a bind mount inherits
	// that from its source, and some file systems can be read-only by nature.
	flags := map[string]bool{}
	if !a.HasOption("bind") &&
		!slices.Contains([]string{"iso9660", "udf", "squashfs", "erofs", "cramfs", "overlay"}, live.FSType) {
		flags["ro"] = false
	}

	for _, option := range options {
		switch option {
		case "ro", "rw":
			flags["ro"] = option == "ro"
		case "nosuid", "nodev", "noexec", "noatime", "nodiratime":
			flags[option] = true
		case "suid", "dev", "exec":
			flags["no"+option] = false
		}
	}

	for _, flag := range slices.Sorted(maps.Keys(flags)) {
		opposite := strings.TrimPrefix(flag, "no")
		if flag == "ro" {
			opposite = "rw"
		}

		switch found := live.HasOption(flag); {
		case found && !flags[flag]:
			replace(opposite, flag)
		case !found && flags[flag]:
			replace(flag, opposite)
		}
	}

	// The kernel rounds the size of a tmpfs to pages, and may print it in another unit.
	wanted := sizeInPages(a.Options)
	found := sizeInPages(live.Options)
	if live.FSType == "tmpfs" && wanted != 0 && found != 0 && wanted != found {
		replace("size", "size="+sizeOption(live.Options))
	}

	contradicted := contradictedOptions(a, live)
	for _, name := range slices.Sorted(maps.Keys(contradicted)) {
		replace(name, name+"="+contradicted[name])
	}

	return strings.Join(options, ",")
}

func sizeOption(options string) string {
	return assignments(strings.ReplaceAll(options, ",", "\n"))["size"]
}

// sizeInPages returns the option size of a tmpfs, or 0 if it is missing or a percentage.
func sizeInPages(options string) uint64 {
	text := strings.ToLower(sizeOption(options))
	digits := strings.TrimRight(text, "kmgt")
	size, err := strconv.ParseUint(digits, 0, 64)
	if err != nil {
		return 0
	}

	size <<= 10 * (1 + strings.IndexAny("kmgt", text[len(digits):]))
	page := uint64(os.Getpagesize())
	return (size + page - 1) / page
}

// hidePasswords masks the passwords in options that somebody wrote by hand.
func hidePasswords(options string) string {
	return regexp.MustCompile(`\b(pass|password2?|secret)=(,,|[^,])*`).ReplaceAllString(options, "$1=***")
}
