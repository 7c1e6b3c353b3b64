package resourcetype

import (
	"slices"
	"sync"
)

// List returns the definitions of the built-in resource types.
func List() []Definition { return slices.Clone(definitions()) }

var definitions = sync.OnceValue(func() []Definition {
	return []Definition{
		archives(),
		git(),
		virtualenvs(),
		firewall(),
		links(),
		permissions(),
		lines(),
		blocks(),
		ini(),
		hosts(),
		sshKeys(),
		sudoers(),
		cron(),
		timers(),
		sysctl(),
		mounts(),
		hostname(),
		timezone(),
		certificates(),
		selinux(),
		commands(),
		containers(),
		playbooks(),
	}
})
