package system

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// hasNoSource reports whether a type of file system ignores its source.
func hasNoSource(fstype string) bool {
	return slices.Contains([]string{
		"tmpfs", "ramfs", "proc", "sysfs", "devpts", "devtmpfs", "cgroup2", "mqueue", "hugetlbfs",
		"debugfs", "tracefs", "securityfs", "bpf",
		"configfs", "pstore", "efivarfs", "binfmt_misc", "fusectl", "selinuxfs", "rpc_pipefs", "nfsd", "overlay",
	}, fstype)
}

// optionValues returns options by their names. One without a value has "".
func optionValues(options string) map[string]string {
	values := map[string]string{}
	for option := range strings.SplitSeq(options, ",") {
		name, value, _ := strings.Cut(option, "=")
		values[name] = value
	}

	return values
}

// shownOptions returns the options that the kernel reports reliably for a type of file system, with the values for
// which it omits them.
func shownOptions(fstype string) map[string]string {
	return map[string]map[string]string{
		"proc":    {"hidepid": "off", "gid": "0", "subset": ""},
		"tmpfs":   {"mode": "1777", "uid": "0", "gid": "0"},
		"ramfs":   {"mode": "755"},
		"devpts":  {"mode": "600", "ptmxmode": "0"},
		"ext4":    {"commit": "5"},
		"overlay": {"lowerdir": "", "upperdir": "", "workdir": ""},
	}[fstype]
}

// sameOption reports whether two values of an option mean the same. mount(8) turns names of users into numbers, which
// are not compared.
func sameOption(name, declared, found string) bool {
	if name == "hidepid" {
		words := map[string]string{"0": "off", "1": "noaccess", "2": "invisible", "4": "ptraceable"}
		return cmp.Or(words[declared], declared) == cmp.Or(words[found], found)
	}

	_, err := strconv.Atoi(declared)
	isAccountName := err != nil && (name == "uid" || name == "gid")
	isDefaultCommit := name == "commit" && declared == "0"
	if isAccountName || isDefaultCommit {
		return true
	}

	return strings.TrimLeft(declared, "0") == strings.TrimLeft(found, "0")
}

// contradictedOptions returns the declared options for which the kernel reports a different value, with that value.
func contradictedOptions(a *resourcetype.Mount, live *liveMount) map[string]string {
	declared := optionValues(a.Options)
	found := optionValues(live.Options)
	other := map[string]string{}
	for name, omitted := range shownOptions(live.FSType) {
		if value := cmp.Or(found[name], omitted); declared[name] != "" && !a.HasOption("bind") &&
			!sameOption(name, declared[name], value) {
			other[name] = value
		}
	}

	return other
}

// resetOptions returns the options that a remount needs in order to reset settings which are in effect but no longer
// declared. The kernel keeps such settings unless they are overridden explicitly. Each option is followed by a comma.
func resetOptions(a *resourcetype.Mount, live *liveMount) (options string) {
	// For each type of file system, this maps an option to the option that restores its default.
	defaults := map[string]map[string]string{
		"proc":  {"hidepid": "hidepid=0", "gid": "gid=0"},
		"tmpfs": {"size": "size=50%"},
		"ext4":  {"commit": "commit=0", "discard": "nodiscard", "nobarrier": "barrier", "nodelalloc": "delalloc"},
		"btrfs": {
			"compress":       "compress=no",
			"compress-force": "compress=no",
			"commit":         "commit=30",
			"autodefrag":     "noautodefrag",
		},
	}[live.FSType]

	declared := optionValues(a.Options)
	inEffect := optionValues(live.Options)
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		_, isDeclared := declared[name]
		if _, isSet := inEffect[name]; isSet && !isDeclared && !a.HasOption("bind") {
			options += defaults[name] + ","
		}
	}

	if !a.HasOption("noatime") && (live.HasOption("noatime") || live.HasOption("nodiratime")) {
		options += "relatime,"
	}

	return options
}

// leftoverOptions returns the options that are still in effect from entries of fstab, and that the wanted state does
// not have.
func leftoverOptions(entries []string, wanted, now string) (kept []string) {
	previous := optionValues(parseFstabLine(wanted).Options)
	current := parseFstabLine(now)
	for option := range strings.SplitSeq(current.Options, ",") {
		name, value, _ := strings.Cut(option, "=")
		old, had := previous[name]
		if (!had || old != value) && slices.ContainsFunc(entries, func(line string) bool {
			_, declared := optionValues(parseFstabLine(line).Options)[name]
			return declared
		}) {
			kept = append(kept, option)
		}
	}

	return kept
}
