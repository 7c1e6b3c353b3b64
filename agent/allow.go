package agent

import (
	"encoding/json"
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// Access is what the owner of the machine lets the server do. The zero value has all permissions, for all accounts.
type Access struct {
	Allow allow.List
	Users []string // the accounts of sessions and commands; nil: any
}

// check returns why the machine refuses a message, a step of an order or the question of a query. It refuses what it
// does not know.
func (c Access) check(message any) error {
	switch m := message.(type) {
	case wire.Receipt, wire.SyncRequest, wire.Contents, wire.Collect, wire.KeyAnswer:
		return nil
	case wire.Order, wire.Query: // their steps and questions are checked, so that the server gets the refusal
		return nil
	case wire.Execution, wire.Grant: // the payload is checked, so that the server gets the refusal
		return nil
	case wire.Command:
		if m.As == "" {
			m.As = ownAccount()
		}

		return c.checkAs(allow.Commands, m.As)
	case wire.Policy: // it also has the pause; its rules are checked
		return nil
	case wire.Rules:
		return c.Allow.Check(allow.Changes)
	case wire.Step:
		p, known := allow.ForVerb(string(m.Verb))
		if !known {
			return fmt.Errorf("this agent does not know the verb %q; update it", m.Verb)
		}

		// These act beside the verb.
		if m.Risky != nil || m.Monitor != nil || m.Content != "" || m.Notifies != nil || m.Restart != nil {
			p = allow.Changes
		}

		if isPatchStep(m) && (m.Collection != patch.Collection || m.Want != nil || m.Handles != "" || m.Successor != "") {
			return fmt.Errorf("a step with the verb %s cannot concern a resource", m.Verb)
		}

		return c.Allow.Check(p)
	case wire.Question:
		switch m.Subject {
		case wire.SubjectFile, wire.SubjectSensor:
			return c.Allow.Check(allow.Files)
		case wire.SubjectPreview:
			return c.Allow.Check(allow.Changes)
		case wire.SubjectStream:
			if m.Stream != nil && m.Stream.Purpose == wire.PurposeLibvirt {
				return nil // its handler refuses unless the configuration names a hypervisor
			}

			if m.Stream != nil && m.Stream.Purpose == wire.PurposeSSH {
				var p wire.SessionParams
				if err := json.Unmarshal(m.Stream.Params, &p); err != nil {
					return fmt.Errorf("the request for a session is invalid: %w", err)
				}

				return c.checkAs(allow.Sessions, p.Account)
			}
		}
	}

	return fmt.Errorf("this agent does not know this kind of request (%T): it is older than the orchestrator", message)
}

// checkExecution returns why the machine refuses the payload of an execution.
func (c Access) checkExecution(e wire.Execution) error {
	var cmd wire.Command
	if e.Kind != wire.ExecuteCommand || json.Unmarshal(e.Payload, &cmd) != nil {
		return c.check(e.Payload)
	}

	return c.check(cmd)
}

// ownAccount returns the name of the agent's account, or else its number.
func ownAccount() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}

	return strconv.Itoa(os.Geteuid())
}

// checkAs returns why the machine refuses a command or a session of an account.
func (c Access) checkAs(p allow.Permission, account string) error {
	if err := c.Allow.Check(p); err != nil || c.Users == nil || slices.Contains(c.Users, account) {
		return err
	}

	return fmt.Errorf("the machine allows %s only as %s, not as %.40q: see session-users in /etc/muster-agent/agent.yaml",
		p, strings.Join(c.Users, ", "), account)
}
