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
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func platformNoun() noun {
	return noun{
		Type:     typeNamed("platform"),
		word:     "platform",
		argument: "PLATFORM",
		columns: output.Columns("NAME", "name", "DRIVER", "driver", "SETTINGS", "settings", "FILES", "files",
			"DESCRIPTION", "description"),
		waits:  waitsForAll,
		fields: []fieldFlag{descriptionField()},
	}
}

func platformCommand() command {
	platforms := platformNoun()
	create := platforms.create().withFlags(func(f *pflag.FlagSet) {
		f.String("driver", "", "`DRIVER` that creates the machines: libvirt, agent (libvirt through a host's agent), ec2, "+
			"pxe, free, program.NAME or a full class name; implies --default")
		settingFlag(f)
		f.Bool("default", false, "add the files, parameters and settings that the driver needs")
		f.Bool("test", false, "test the settings with the driver before saving them")
	})

	dhcp := command{
		when:  "dhcp",
		short: "print the configuration for your DHCP server (dnsmasq, ISC dhcpd or Kea) instead; for the driver pxe",
		route: "platforms.dhcp.show",
		send:  printDHCP,
	}

	return command{
		use:    "platform",
		short:  "Define where machines are created, such as libvirt, EC2 or PXE",
		plural: "platforms",
		example: `  muster platform create lab --driver libvirt --setting libvirt.connectUrl=qemu:///system --test
  muster platform images lab
  muster platform machines lab`,
		sub: []command{
			platforms.list(),
			platforms.show().or(dhcp, platforms.showContent()),
			create.or(platforms.createFrom()),
			platforms.edit().or(platforms.editContent()),
			platforms.delete(),
			{
				use:   "machines PLATFORM",
				short: "List the machines, disks and images on a platform, and who owns them",
				route: "platforms.machines.list",
				send:  listPlatformObjects,
				long: `List the machines, disks and images on a platform. Muster never deletes any of them automatically.
STATUS is one of:

  used      a host uses it; for an image, a disk or a distribution uses it
  orphan    this cluster created it for this organization, but nothing uses it anymore
  foreign   another cluster or a person created it
  unknown   with the driver pxe, it booted from the network in the last 7 days and belongs to no host

Machines report their own serial number, vendor and product, and Muster can't verify them.`,
				example: "  muster platform machines lab\n  muster platform machines lab -o wide",
			},
			{
				use:     "images PLATFORM",
				short:   "List the images that are available on a platform",
				route:   "platforms.images.show",
				list:    true,
				columns: output.Columns("ID", "id", "NAME", "name", "BYTES", "size", "OVERLAYS", "overlays"),
				variants: []command{{
					when:    "parameters",
					short:   "list the parameters for creating an image instead",
					route:   "platforms.driver.image_parameters.show",
					list:    true,
					columns: output.Columns("KEY", "key", "NAME", "name", "DEFAULT", "value"),
				}},
			},
			{
				use:   "clean PLATFORM",
				short: "Delete the orphaned machines, disks and images of a platform",
				route: "platforms.machines.list",
				send:  cleanPlatform,
				long: `List a platform's orphaned machines, disks and images, ask for confirmation, and delete them with
their data. Objects that another cluster or a person created are never deleted.

Orphans include machines that you removed with muster machine forget, and machines that are newer
than a backup that you restored. To keep one, run muster machine adopt first.`,
				example: "  muster platform clean lab --dry-run\n  muster platform clean lab --yes",
				flags: func(f *pflag.FlagSet) {
					f.BoolP("yes", "y", false, "do not ask for confirmation")
					f.Bool("dry-run", false, "list the orphans without deleting them")
				},
			},
		},
	}
}

// printPlatformObjects lists the machines, disks and images on a platform. The default table shortens the generated
// names of volumes, which would crowd out the other columns. Machines that boot from the network get columns for their
// hardware instead.
func printPlatformObjects(s *session, objects []model.PlatformObject) error {
	var rows []json.RawMessage
	machines := map[string]string{} // names by instance; machines come first
	for _, o := range objects {
		if o.Kind == "machine" {
			machines[o.MachineID] = o.Name
		} else if s.out.Format == output.Table {
			o.ID = ""

			// Name a volume after the machine that it belongs to.
			if machines[o.MachineID] != "" && o.MachineID != "" {
				o.Name = machines[o.MachineID] + path.Ext(o.Name)
			}

			o.Name = withoutMiddle(o.Name)
		}

		rows = append(rows, model.ToJSON(o))
	}

	if i := slices.IndexFunc(objects, func(o model.PlatformObject) bool { return o.Boot != nil }); i >= 0 {
		err := s.printList(rows,
			output.Columns("MAC", "name", "STATUS", "status", "HOST", "host", "SERIAL", "boot.serial", "VENDOR", "boot.vendor",
				"PRODUCT", "boot.product", "FIRMWARE", "boot.firmware", "SEEN", "boot.seen"))
		if s.out.IsTabular() {
			s.note("to install an unknown machine: muster host create NAME --platform %s --distribution NAME --setting "+
				"mac_address=%s", s.args[0], objects[i].ID)
		}

		return err
	}

	return s.printList(rows,
		output.Columns("NAME", "name", "KIND", "kind", "STATUS", "status", "HOST", "host", "BYTES", "size", "ID", "id"))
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

	return printPlatformObjects(s, all)
}

func printDHCP(s *session, op client.Op) error {
	answer, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if !s.out.IsTabular() {
		return s.out.PrintOne(answer, platformNoun().columns)
	}

	var doc model.DHCPConfig
	if err := json.Unmarshal(answer, &doc); err != nil {
		return fmt.Errorf("reading the lines: %w", err)
	}

	var parts []string
	for _, server := range doc.Servers {
		parts = append(parts, fmt.Sprintf("# %s: %s\n%s", server.Name, server.Place, server.Lines))
	}

	_, err = fmt.Fprint(s.out.W, strings.Join(parts, "\n"))
	if len(doc.Nodes) > 1 {
		s.note("this configuration points to %s; you can also use %s", doc.Nodes[0], strings.Join(doc.Nodes[1:], " or "))
	}

	return err
}

// cleanPlatform lists a platform's orphans, which are objects that Muster created and no longer uses, and deletes them
// after confirmation. It continues after a failure and returns all errors.
func cleanPlatform(s *session, op client.Op) error {
	all, err := client.List[model.PlatformObject](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	orphans := slices.DeleteFunc(all, func(o model.PlatformObject) bool { return o.Status != model.OwnedOrphan })
	if len(orphans) == 0 && s.out.IsTabular() {
		s.note("platform %s has no orphans", s.args[0])
		return nil
	}

	if err := printPlatformObjects(s, orphans); err != nil || len(orphans) == 0 || s.on("dry-run") {
		return err
	}

	if err := s.confirm("delete", "These objects and their data will be deleted from the platform."); err != nil {
		return err
	}

	var failures []error
	for _, o := range orphans {
		// A disk may be gone already, because it was deleted with its machine.
		err := s.cl.DeleteOrphan(s.ctx, op.Params["org"], op.Params["plat"], o.ID)
		if err != nil && model.CodeOf(err) != model.NotFound {
			failures = append(failures, err)
		}
	}

	s.note("deleted %d of %d orphans", len(orphans)-len(failures), len(orphans))
	return errors.Join(failures...)
}
