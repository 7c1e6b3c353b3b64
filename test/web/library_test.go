//go:build lab

package web

import "testing"

func TestLibraryIsOfferedForOrganizationHostAndRole(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Library")
	s.Do("POST", "{E}/hosts/", `{"name": "web-01"}`)
	p := s.Open("{O}/applications")
	p.Click("Add application")
	p.Click("nginx")
	p.See("nginx_sites", "nginx_workers", "Plan:", "Tested on Debian 12, Debian 13.")
	inspect(p, "library")
	p.Fill("Name", "front")
	submitDialog(p)
	p.See("front Library: nginx")

	p.Visit("{O}/hosts/Production/web-01/applications")
	p.Click("Install application")
	p.Click("Add application from the library")
	p.Click("node-exporter")
	p.Click("css:.library .primary")
	p.Wait(`!document.querySelector(".library") && probe.field("Application")?.value === "node-exporter"`)
	submitDialog(p)
	s.WaitFor("{E}/hosts/web-01", `"applications":["node-exporter"]`)

	p.Visit("{O}/roles")
	p.Click("Add role")
	p.Fill("Name", "web")
	p.Fill("Selector", "label.role:web")
	p.Click("nginx (library)")
	p.Click("front")
	p.See("front 2", "nginx (library) 1")
	p.Screenshots("library-role")
	submit(p)
	s.WaitFor("{O}/roles/web", `"applications":["nginx","front"]`)
	p.Click("Actions for web")
	p.Click("Edit")
	p.Click("base (library)")
	submit(p)
	s.WaitFor("{O}/roles/web", `"applications":["nginx","front","base"]`)

	p.Visit("{O}/applications")
	p.Click("css:.tabs a[href$=library]")
	p.See("front, nginx", "Ubuntu 24.04, RHEL 9")
	p.Axe()
	p.Screenshots("library-tab")
	p.Fill("Filter applications", "name:postgresql")
	waitText(p, "tbody td:first-child", "postgresql")
	p.Click("Add")
	submitDialog(p)
	p.See("postgresql Library: postgresql")
}

func TestUpdateFromLibraryShowsItsDifferenceAndAsksBeforeItOverwrites(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Outdated")
	s.Do("POST", "{O}/purchased/applications/", `{"published": "node-exporter"}`)
	s.Do("PUT", "{O}/applications/node-exporter", `{"copyOf": "node-exporter@0", "description": "An earlier version"}`)
	p := s.Open("{O}/applications")
	p.See("Update available")
	p.Click("node-exporter")
	p.Click("Review update")
	p.Wait(`probe.field("Difference")?.querySelector(".cm-deletedChunk")?.textContent.includes("An earlier version")`)
	p.Wait(`probe.field("Difference").querySelectorAll(".cm-changedLine").length === 1`)
	p.Wait(`document.querySelector("dialog .primary").ariaDisabled === "true"`)
	p.Click("Overwrite the edits")
	p.See("Plan:")
	p.Axe()
	p.Screenshot("library-update")
	submitDialog(p)
	p.Gone("Update available")

	// Saving the document as the editor shows it does not count as an edit.
	p.Click("Definition")
	p.See("name: node-exporter")
	p.Wait(`(probe.field("Definition").focus(), true)`)
	p.Press("#\r")
	p.Click("Save and apply")
	p.Gone("Draft")
	s.WaitFor("{O}/purchased/applications/node-exporter", `"canPull":false,"edited":false`)
}
