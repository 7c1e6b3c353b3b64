package api

import (
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/buildinfo"
)

// supportedMinorVersions is how many minor versions the command line may be behind the node.
const supportedMinorVersions = 2

func showVersion(c *call, _ state.Reader, _ scope) (any, error) {
	return spec.ServerVersion{Version: c.srv.cfg.Version}, nil
}

// checkCLIVersion returns Invalid for a change from a command line that is too old. That program can still log in and
// out, and read. A newer one needs no limit, because the server refuses the fields and parameters that it doesn't know.
func checkCLIVersion(c *call) error {
	version := c.req.Header.Get(spec.HeaderCLIVersion)
	if version == "" || !c.endpoint.changes(c.req.Method) || strings.HasPrefix(c.route.Name, "account.") {
		return nil
	}

	major, minor, isRelease := buildinfo.Series(version)
	ownMajor, ownMinor, isOwnRelease := buildinfo.Series(c.srv.cfg.Version)
	isTooOld := major < ownMajor || (major == ownMajor && minor < ownMinor-supportedMinorVersions)
	if isRelease && isOwnRelease && isTooOld {
		return model.Errorf(model.Invalid, "muster %.40s is too old to make changes on this server; nothing was done: "+
			"upgrade muster to %s", version, c.srv.cfg.Version)
	}

	return nil
}
