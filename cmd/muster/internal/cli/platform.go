package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// printPlatformObjects lists the machines, disks and images on a platform. The default table shortens the generated
// names of volumes, which would crowd out the other columns. Machines that boot from the network get columns for their
// hardware instead.
func (s *session) printPlatformObjects(objects []model.PlatformObject) error {
	var rows []json.RawMessage
	machines := map[string]string{} // names by instance; machines come first
	for _, o := range objects {
		if o.Kind == "machine" {
			machines[o.Instance] = o.Name
		} else if s.form == formTable {
			o.ID = ""

			// Name a volume after the machine that it belongs to.
			if machines[o.Instance] != "" && o.Instance != "" {
				o.Name = machines[o.Instance] + path.Ext(o.Name)
			}

			o.Name = withoutMiddle(o.Name)
		}

		row, err := json.Marshal(o)
		if err != nil {
			return err
		}

		rows = append(rows, row)
	}

	if i := slices.IndexFunc(objects, func(o model.PlatformObject) bool { return o.Boot != nil }); i >= 0 {
		err := s.printList(rows,
			columns("MAC", "name", "STATUS", "status", "HOST", "host", "SERIAL", "boot.serial", "VENDOR", "boot.vendor",
				"PRODUCT", "boot.product", "FIRMWARE", "boot.firmware", "SEEN", "boot.seen"))
		if s.tabular() {
			s.note("to install an unknown machine: muster host create NAME --platform %s --distribution NAME --setting "+
				"mac_address=%s", s.args[0], objects[i].ID)
		}

		return err
	}

	return s.printList(rows,
		columns("NAME", "name", "KIND", "kind", "STATUS", "status", "HOST", "host", "BYTES", "size", "ID", "id"))
}

func withoutMiddle(name string) string {
	const head, tail = 13, 6
	if r := []rune(name); len(r) > head+1+tail {
		return string(r[:head]) + "…" + string(r[len(r)-tail:])
	}

	return name
}

func listPlatformObjects(s *session, op client.Op) error {
	all, err := client.List[model.PlatformObject](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	return s.printPlatformObjects(all)
}

// addDHCPFlag lets the command that shows a platform print the lines for DHCP servers instead.
func addDHCPFlag(show *command) {
	show.flags = func(f *pflag.FlagSet) {
		f.Bool("dhcp", false, "with the driver pxe: print the lines for your own DHCP server (dnsmasq, ISC dhcpd, Kea)")
	}
	cols := show.columns
	show.send = func(s *session, op client.Op) error {
		dhcp := s.on("dhcp")
		if dhcp && s.on("show-secrets") {
			return usagef("the lines of --dhcp have no secrets: leave --show-secrets out")
		} else if dhcp {
			op = client.Op{Name: "platforms.dhcp.show", Params: op.Params}
		}

		var whole json.RawMessage
		if err := s.cl.Call(s.ctx, op, &whole); err != nil {
			return err
		}

		if !dhcp || !s.tabular() {
			return s.printOne(whole, cols)
		}

		return s.printDHCP(whole)
	}
}

func (s *session) printDHCP(answer []byte) error {
	var doc model.DHCPConfig
	if err := json.Unmarshal(answer, &doc); err != nil {
		return fmt.Errorf("reading the lines: %w", err)
	}

	var parts []string
	for _, server := range doc.Servers {
		parts = append(parts, fmt.Sprintf("# %s: %s\n%s", server.Name, server.Place, server.Lines))
	}

	_, err := fmt.Fprint(s.w, strings.Join(parts, "\n"))
	if len(doc.Nodes) > 1 {
		s.note("the lines name %s; you can also name %s", doc.Nodes[0], strings.Join(doc.Nodes[1:], " or "))
	}

	return err
}

// platformCommands declares the subcommands of "muster platform" that list and clean up the machines, disks and images
// at a provider. name is the platform's argument in the usage line.
func platformCommands(name string) []command {
	return []command{
		{
			use:   "machines " + name,
			short: "List the machines, disks and images on a platform, and whose they are",
			route: "platforms.machines.list",
			send:  listPlatformObjects,
			long: "STATUS is used (by a host; an image by disks or a distribution), orphan (made by this cluster for this " +
				"organization, and\n" +
				"no longer used) or foreign (made by another cluster or a person). Nothing is deleted automatically.\n\n" +
				"With the driver pxe, STATUS is used, or unknown for a machine that has booted from the network in the last " +
				"7 days and\n" +
				"belongs to no host. Its serial number, vendor and product are its own claims.",
			example: "  muster platform machines lab -O acme\n  muster platform machines lab -o wide",
		},
		{
			use:   "clean " + name,
			short: "Delete the orphaned machines, disks and images of a platform",
			route: "platforms.machines.list",
			send:  cleanPlatform,
			long: "Lists the orphans, asks, and deletes them with their data. Machines that were forgotten, " +
				"or created after the backup\n" +
				"that you restored, are orphans too: adopt those that you need first. Foreign objects are never deleted.",
			example: "  muster platform clean lab --dry-run -O acme\n  muster platform clean lab --yes",
			flags: func(f *pflag.FlagSet) {
				f.Bool("yes", false, "do not ask")
			},
		},
	}
}

func adoptMachineCommand() command {
	return command{
		use:     "adopt HOST ID",
		short:   "Assign an orphaned machine to a host",
		route:   "host.machine.adopt",
		extra:   1,
		columns: machineColumns(),
		long: "Assign an orphaned machine to a host. muster platform machines lists the IDs.\n\n" +
			"The host needs the machine's platform and must have no machine. " +
			"You can start, stop and destroy the machine immediately.\n" +
			"The host is ready when the agent has enrolled again: run the line of muster machine reenroll on the machine.",
		example: "  muster machine adopt web1 5f0c1e9a-77b2-4c1d-9a53-0e6d2b8c41f7 -O acme -E Dev",
		request: func(s *session, op *client.Op) error {
			op.Query.Set("machine", s.args[1])
			return nil
		},
	}
}

// cleanPlatform lists a platform's orphans, which are objects that Muster created and no longer uses, and deletes them
// after confirmation. It continues after a failure and returns all errors.
func cleanPlatform(s *session, op client.Op) error {
	all, err := client.List[model.PlatformObject](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	orphans := slices.DeleteFunc(all, func(o model.PlatformObject) bool { return o.Status != model.OwnedOrphan })
	if len(orphans) == 0 && s.tabular() {
		s.note("platform %s has no orphans", s.args[0])
		return nil
	}

	if err := s.printPlatformObjects(orphans); err != nil || len(orphans) == 0 || s.on("dry-run") {
		return err
	}

	if err := s.confirm("delete", "These objects and their data will be deleted from the platform."); err != nil {
		return err
	}

	var failures []error
	for _, o := range orphans {
		op.Name = "platforms.machines.delete"
		op.Params["id"] = o.ID

		// A disk may be gone already, because it was deleted with its machine.
		if err := s.cl.Call(s.ctx, op, nil); err != nil && model.CodeOf(err) != model.NotFound {
			failures = append(failures, err)
		}
	}

	s.note("deleted %d of %d orphans", len(orphans)-len(failures), len(orphans))
	return errors.Join(failures...)
}
