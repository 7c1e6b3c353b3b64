//go:build lab

package web

import "testing"

func TestDotsInALinkDoNotLeadToTheOrganization(t *testing.T) {
	t.Parallel()
	p := lab.Organization(t, "Dots").Open("{O}/settings?env=..")
	p.See("are not names")
}

func TestSecondClickAfterLostAnswersWritesNothing(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Second click")
	p := s.Open("{O}/settings")
	p.Click("Add environment")
	p.Fill("Name", "Once")
	p.Eval(`((plain) => (window.fetch = async (url, options) => {
		const answer = await plain(url, options);
		if (window.repaired || !options.headers?.["Idempotency-Key"]) return answer;
		return new Response("", { status: 504, headers: { "Retry-After": "0.001" } });
	}))(fetch).name`)

	p.Click("css:dialog .primary")
	p.See("status 504")
	p.Eval("(window.repaired = true)")
	submitDialog(p) // a second creation would be refused
}

func TestDraftHasOnlyEditedFieldsAndEndsWithSignOut(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Shared browser")
	p := s.NewUser("signs-out", "{O}/groups/admin").Open("{O}/webhooks")
	p.Click("Add webhook")
	p.Fill("Name", "private")
	p.Wait(`Object.values(localStorage).includes('{"name":"private"}')`)
	p.Go("{O}/webhooks")
	p.Click("Signed in as")
	p.SignOut()
	p.See("Sign in")
	wantAbsent(t, "the storage", p.Eval("JSON.stringify(localStorage)"), "private")
}

func TestEditAfterThePlanIsRefusedAndItsNewPlanIsShown(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Bound plan"), "web1")
	m.Do("POST", "{O}/applications/",
		`{"name": "note", "format": 2, "files": [{"name": "note", "path": "/etc/note", "content": "reviewed"}]}`)
	p := m.Open("{O}/hosts/Production/web1")
	p.Click("Install application")
	p.Fill("Application", "note")
	p.See("Plan: 1 host", "reviewed")
	m.Upload("{O}/applications/note/files/note/content", "edited meanwhile")
	p.Click("css:dialog .primary")
	p.See("The plan has changed", "plan again", "edited meanwhile")
	if status, _ := m.Try("GET", "{O}/environments/Production/hosts/web1/applications/note", nil); status != 404 {
		t.Errorf("after the refusal, the installation has status %d", status)
	}

	submit(p)
	m.WaitFor("{O}/environments/Production/hosts/web1/applications/note/files/note", "edited meanwhile")
}
