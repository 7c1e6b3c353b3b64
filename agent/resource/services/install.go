package services

import (
	"context"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
)

const (
	// sysvInstall is systemd's own tool for init scripts.
	sysvInstall = "/lib/systemd/systemd-sysv-install"
	configDir   = "/etc/systemd/system"
	maxUnitFile = 1 << 20
)

// findAlias returns the only unit whose file declares name in Alias=, or "". It searches the unit files, because
// systemd knows an alias only while its unit is enabled.
func (s systemd) findAlias(ctx context.Context, b *bus, name string) string {
	var dirs []string
	if err := b.property(ctx, "UnitPath", &dirs); err != nil || len(dirs) == 0 {
		return ""
	}

	pattern := `^\s*Alias\s*=(.*\s)?` + regexp.QuoteMeta(name) + `(\s|$)`
	r, err := s.sys.Run(ctx,
		sys.Command{Argv: append([]string{"grep", "-rlsE", "--include=*" + path.Ext(name), "--", pattern}, dirs...)})
	var units []string
	for file := range strings.FieldsSeq(r.Stdout) {
		units = append(units, path.Base(file))
	}

	units = slices.Compact(units)
	if err != nil || len(units) != 1 {
		return ""
	}

	return units[0]
}

// readInstall returns the section [Install] of a unit, which systemd does not publish, and the path of its file without
// links. Both are empty if the file cannot be read.
func (s systemd) readInstall(u unit) (install map[string][]string, file string) {
	f, file, err := s.sys.OpenContent(u.fragment)
	if err != nil {
		return nil, ""
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, maxUnitFile))
	if err != nil {
		return nil, ""
	}

	return parseInstall(string(text), u.id), file
}

// parseInstall returns the settings in the [Install] section of a unit file, with the specifiers for the unit id
// expanded.
func parseInstall(text, id string) map[string][]string {
	base := strings.TrimSuffix(id, path.Ext(id))
	prefix, instance, _ := strings.Cut(base, "@")
	text = strings.NewReplacer("\\\n", " ", "%n", id, "%N", base, "%p", prefix, "%i", instance).Replace(text)
	install := map[string][]string{}
	section := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			section = line
		} else if key, words, ok := strings.Cut(line, "="); ok && section == "[Install]" {
			key = strings.TrimSpace(key)
			install[key] = append(install[key], strings.Fields(words)...)
		}
	}

	return install
}

// alsoEnabled decides whether a systemd unit in the state "indirect" counts as enabled, by looking at the units in its
// Also= setting. It returns yes or no if they agree, neither if they disagree, and either if none of them decides.
func (s systemd) alsoEnabled(ctx context.Context, b *bus, u unit) (meaning, error) {
	install, _ := s.readInstall(u)
	if len(install["WantedBy"])+len(install["RequiredBy"]) > 0 {
		return no, nil // a disabled unit is also "indirect" if a link gives it another name
	}

	combined := either
	for _, name := range install["Also"] {
		other, err := b.unit(ctx, name)
		if err != nil {
			return no, err
		}

		switch m := other.enabled(); {
		case m == either || other.file == "indirect" || other.load != "loaded":
		case combined == either:
			combined = m
		case combined != m:
			combined = neither
		}
	}

	return combined, nil
}

// setEnabled enables or disables a unit, which the application calls name, and reloads systemd.
func (s systemd) setEnabled(ctx context.Context, b *bus, name string, u unit, on bool) error {
	var err error
	switch script := strings.TrimSuffix(u.id, ".service"); {
	case u.isInitScript() && on:
		err = run(ctx, s.sys, sysvInstall, "enable", script)
	case u.isInitScript():
		err = run(ctx, s.sys, sysvInstall, "disable", script)
	case on:
		err = b.call(ctx, "EnableUnitFiles", []string{u.id}, false, true).Err
	default:
		err = s.disable(ctx, b, name, u)
	}

	if err != nil {
		return fmt.Errorf("change whether %s starts at boot: %w", u.id, err)
	}

	return b.reload(ctx)
}

// disable disables a unit, which the application calls name. systemd deletes every link to the unit's file, so disable
// restores the links that are needed to enable it again: the link of a linked unit, and an alias that was made by hand.
func (s systemd) disable(ctx context.Context, b *bus, name string, u unit) error {
	install, file := s.readInstall(u)
	var changes []struct{ Type, Link, Target string }
	if err := b.call(ctx, "DisableUnitFiles", []string{u.id}, false).Store(&changes); err != nil {
		return err
	}

	for _, change := range changes {
		link := strings.TrimPrefix(change.Link, configDir+"/")
		isManualAlias := link == name && !slices.Contains(install["Alias"], name)
		if change.Type == "unlink" && file != "" && (link == u.id || isManualAlias) {
			if err := run(ctx, s.sys, "ln", "-sT", "--", file, change.Link); err != nil {
				return err
			}
		}
	}

	return nil
}

// ownTriggers returns the sockets, timers and paths that start a unit and are enabled and disabled with it.
func (s systemd) ownTriggers(u unit) []string {
	install, _ := s.readInstall(u)
	return slices.DeleteFunc(install["Also"], func(name string) bool { return !slices.Contains(u.triggers, name) })
}
