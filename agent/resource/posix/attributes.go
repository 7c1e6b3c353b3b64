package posix

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// RevertibleAttributes is as in resource.AttributeReverter. The mode is last, because it depends on the others.
func RevertibleAttributes() []string { return []string{"owner", "group", "mode"} }

// Attributes returns the owner, group and mode of a file as an application would declare them.
func Attributes(s System, i sys.Info) resource.State {
	return resource.State{"owner": s.UserName(int(i.UID)), "group": s.GroupName(int(i.GID)), "mode": FormatMode(i.Perm)}
}

// RevertAttribute is as in resource.AttributeReverter.
func RevertAttribute(ctx context.Context, s System, name string, before, after resource.State) resource.State {
	value, _ := before[name].(string)
	if name != "mode" {
		return resource.State{name: value}
	}

	// As in Inherit, a user who chose the mode must not decide who can write to another account's file, or run it as
	// that account.
	old, oldErr := resolveAccounts(ctx, s, before)
	next, nextErr := resolveAccounts(ctx, s, after)
	hasSameAccounts := oldErr == nil && nextErr == nil && old.UID == next.UID && old.GID == next.GID
	if perm, err := ParseMode(value); err == nil && old.UID != 0 && !hasSameAccounts {
		value = FormatMode(perm & 0o755)
	}

	return resource.State{name: value}
}

func resolveAccounts(ctx context.Context, s System, attributes resource.State) (Declared, error) {
	owner, _ := attributes["owner"].(string)
	group, _ := attributes["group"].(string)
	return Resolve(ctx, s, owner, group, "")
}
