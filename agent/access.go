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
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// Access is what the machine's owner allows the orchestrator to do. The zero value allows everything, for all accounts.
type Access struct {
	Allow allow.List
	// Users lists the accounts that sessions and commands may run as. Nil allows every account.
	Users []string
}

// check returns an error if the machine's owner has not allowed a message from the orchestrator, or a part of one such
// as a step or a question. The owner sets these limits in the agent's configuration file. Unknown types are refused, so
// that a new kind of request is never allowed by accident.
func (c Access) check(message any) error {
	switch m := message.(type) {
	case wire.Receipt, wire.SyncRequest, wire.Contents, wire.Collect, wire.KeyAnswer, wire.Addresses:
		// These are always allowed: the owner has no setting for them.
		return nil
	case wire.Order, wire.Query, wire.Execution, wire.Grant:
		// Their steps, questions and payloads are checked later, when the refusal can be reported to the orchestrator.
		return nil
	case wire.Policy:
		// A policy also carries the pause, which always applies. Its rules are checked separately.
		return nil
	case wire.Command:
		// A command that names no account runs as the agent's own.
		if m.As == "" {
			m.As = ownAccount()
		}

		return c.checkAs(allow.Commands, m.As)
	case wire.Rules:
		return c.Allow.Check(allow.Changes)
	case wire.Step:
		return c.checkStep(m)
	case wire.Question:
		return c.checkQuestion(m)
	}

	return unknownRequestError(message)
}

func unknownRequestError(message any) error {
	return fmt.Errorf("this agent does not know this kind of request (%T): run muster agent upgrade", message)
}

// checkStep returns an error unless the machine allows everything that a step can do.
func (c Access) checkStep(s wire.Step) error {
	permission, known := allow.ForVerb(string(s.Verb))
	if !known {
		return fmt.Errorf("this agent does not know the verb %q: run muster agent upgrade", s.Verb)
	}

	// These fields have effects of their own, whatever the verb is.
	triggersActions := s.Risky != nil || s.Notifies != nil || s.Restart != nil
	managesResource := s.ManagesResource() || s.Content != ""
	if triggersActions || managesResource {
		permission = allow.Changes
	}

	namesResource := s.Type != patch.ResourceType || s.Want != nil || s.Handles != "" || s.Successor != ""
	if isPatchStep(s) && namesResource {
		return fmt.Errorf("a step with the verb %s cannot concern a resource", s.Verb)
	}

	return c.Allow.Check(permission)
}

// checkQuestion returns an error unless the machine allows the question of a query.
func (c Access) checkQuestion(q wire.Question) error {
	isStream := q.Subject == wire.SubjectStream && q.Stream != nil
	switch {
	case q.Subject == wire.SubjectFile, q.Subject == wire.SubjectSensor:
		return c.Allow.Check(allow.Files)
	case q.Subject == wire.SubjectOutput:
		return c.Allow.Check(allow.Commands)
	case q.Subject == wire.SubjectPreview:
		return c.Allow.Check(allow.Changes)
	case isStream && q.Stream.Purpose == wire.PurposeLibvirt:
		return nil // its handler refuses unless the configuration names a hypervisor
	case isStream && q.Stream.Purpose == wire.PurposeSSH:
		var params wire.SessionParams
		if err := json.Unmarshal(q.Stream.Params, &params); err != nil {
			return fmt.Errorf("the request for a session is invalid: %w", err)
		}

		return c.checkAs(allow.Sessions, params.Account)
	}

	return unknownRequestError(q)
}

// checkExecution returns why the machine refuses the payload of an execution.
func (c Access) checkExecution(e wire.Execution) error {
	if e.Kind == wire.ExecuteHealth { // only a change can have brought a check to the machine
		return c.Allow.Check(allow.Changes)
	}

	var cmd wire.Command
	if unknown, err := wire.DecodeKnown(e.Payload, &cmd); e.Kind != wire.ExecuteCommand || unknown != "" || err != nil {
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
