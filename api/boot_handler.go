package api

import (
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxReportSubject is the length in bytes of a step's name or a question.
const maxReportSubject = 1024

// bootEndpoints returns the endpoints that an operating system's installer calls on a new machine. They need no
// credentials, because their URLs are secret. They also work in a suspended organization, because an interrupted
// installation leaves a machine that does not boot.
func bootEndpoints() map[string]endpoint {
	forInstaller := func(
		secrets secrecy,
		body bodyKind,
		run func(c *call, r state.Reader, machine *model.MachineRow) (any, error),
	) endpoint {
		return endpoint{
			secrets:        secrets,
			audit:          auditsItself,
			body:           body,
			whileSuspended: true,
			owner:          ownerOfBootLink,
			run: func(c *call, view *state.View, _ scope) (any, error) {
				// The secret in the URL identifies the machine that is being installed.
				machine, err := machines.MachineOfBootLink(view, c.params["link"])
				if err != nil {
					return nil, err
				}

				return run(c, view, machine)
			},
		}
	}

	return map[string]endpoint{
		"boot.files.show": forInstaller(holdsSecrets, noBody, showBootFile),
		"boot.token.show": forInstaller(holdsSecrets, noBody, showBootToken),
		"boot.report":     forInstaller(noSecrets, textBody, reportInstallation),
	}
}

func ownerOfBootLink(c *call, r state.Reader) (string, error) {
	i, err := machines.MachineOfBootLink(r, c.params["link"])
	if err != nil {
		return "", err
	}

	return i.OrgID, nil
}

// previewBoot returns the boot values for templates that are rendered for a user instead of a machine. It omits the
// enrollment token and the installer's secret URL.
func previewBoot(c *call, r state.Reader, at scope) plan.Boot {
	// It can only fail to produce the secrets, which are omitted.
	boot, _ := c.srv.cfg.Machines.Boot(r, at.org.ID, at.host.ID)
	boot.Link = ""
	boot.Token = ""
	return boot
}

func showBootFile(c *call, r state.Reader, i *model.MachineRow) (any, error) {
	boot, err := c.srv.cfg.Machines.Boot(r, i.OrgID, i.HostID)
	if err != nil {
		return nil, err
	}

	if err := c.reserveTransfer(); err != nil { // the file stays in memory while the download is recorded
		return nil, err
	}

	name := c.params["file"]
	content, failure := plan.RenderForMachine(plan.RenderDistributionFile, r, i.OrgID, i.HostID, name, boot)
	if err := recordDownload(c, name, failure); err != nil {
		return nil, err
	}

	return raw(content), failure
}

func showBootToken(c *call, r state.Reader, i *model.MachineRow) (any, error) {
	token, err := c.srv.cfg.Machines.Token(r, i)
	if err != nil {
		return nil, err
	}

	return raw(token + "\n"), recordDownload(c, "the token", nil)
}

// recordDownload adds an installer's request to the timeline.
func recordDownload(c *call, what string, failure error) error {
	e := model.MachineEntry{Step: "install", Result: model.StepNote, Text: addressText(c) + " downloaded " + what}
	if failure != nil {
		e.Result = model.StepWarning
		e.Text = addressText(c) + " could not download " + what + ": " + failure.Error()
	}

	e.Text = model.PlainText(e.Text)
	return asInstaller(c, e.Text, func(tx *state.Tx, i *model.MachineRow) error {
		e.MachineID = i.ID
		if failure == nil {
			if err := machines.RecordInstallerDownload(tx, i.ID); err != nil {
				return err
			}
		}

		return notify.MachineEntry(tx, i.HostID, e)
	})
}

// asInstaller commits write together with an audit record that names a machine's operating system installer as the
// actor. write receives the machine that the secret URL belongs to. asInstaller fails if that URL is no longer valid or
// the host was deleted.
func asInstaller(c *call, message string, write func(tx *state.Tx, i *model.MachineRow) error) error {
	return c.srv.cfg.Store.Update(c.req.Context(), func(tx *state.Tx) error {
		tx.SetActor("installer")
		i, err := machines.MachineOfBootLink(tx, c.params["link"])
		if err != nil {
			return err
		}

		host, ok := state.Get[model.HostRow](tx, i.HostID)
		if !ok {
			return model.Errorf(model.NotFound, "the host was deleted")
		}

		if err := write(tx, i); err != nil {
			return err
		}

		rec := c.recordWithMessage(scope{host: host}, "hosts/"+host.Name+"/instance",
			"installer of "+host.Name+": "+message)
		rec.EnvID = host.EnvID()
		rec.Read = c.isRead()
		return notify.Audit(tx, i.OrgID, rec)
	})
}

// reportInstallation records the progress that an installer reports. The path has the status, and the body has the
// installer's log. For a step or a question, the first line of the body names it. Only the end of a long log is kept,
// and the host's secrets are masked in it.
func reportInstallation(c *call, r state.Reader, i *model.MachineRow) (any, error) {
	status := c.params["status"]
	log := string(c.body)
	subject := ""
	switch status {
	case "started", "done", "failed":
	case "step", "question":
		subject, log, _ = strings.Cut(log, "\n")

		// Masking can change the length, so it is checked both before and after.
		if len(subject) <= maxReportSubject {
			subject = strings.TrimSpace(plan.MaskMachineOutput(r, i.HostID, subject))
		}

		if subject == "" || len(subject) > maxReportSubject {
			return nil, model.Errorf(model.Invalid, "the first line of the body must name the %s, in at most %d bytes",
				status, maxReportSubject)
		}
	default:
		return nil, model.Errorf(model.Invalid, "an installer reports started, step, question, done or failed, not %q",
			status)
	}

	mayBeTruncated := len(log) >= plan.MaxMasked
	log = plan.StripEscapes(log)

	// Drop the first line of a truncated log. It may start in the middle of a secret, which masking would not recognize.
	if mayBeTruncated {
		_, log, _ = strings.Cut(log[max(0, len(log)-plan.MaxMasked):], "\n")
	}

	log = plan.MaskMachineOutput(r, i.HostID, log)
	return text("recorded\n"), asInstaller(c, status, func(tx *state.Tx, i *model.MachineRow) error {
		switch status {
		case "step":
			return machines.RecordInstallerStep(tx, i.ID, subject)
		case "question":
			return machines.RecordInstallerQuestion(tx, i.ID, subject, log)
		}

		return machines.RecordInstallerReport(tx, i.ID, status, log)
	})
}
