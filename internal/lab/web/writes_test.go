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
		if (window.mended || !options.headers?.["Idempotency-Key"]) return answer;
		return new Response("", { status: 504, headers: { "Retry-After": "0.001" } });
	}))(fetch).name`)
	p.Click("css:dialog .primary")
	p.See("status 504")
	p.Eval("(window.mended = true)")
	submitDialog(p) // a second creation would be refused
}

func TestDraftHasOnlyEditedFieldsAndEndsWithSignOut(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Shared browser")
	p := s.NewUser("leaver", "{O}/groups/admin").Open("{O}/webhooks")
	p.Click("Add webhook")
	p.Fill("Name", "private")
	p.Wait(`Object.values(localStorage).includes('{"name":"private"}')`)
	p.Go("{O}/webhooks")
	p.Click("Signed in as")
	p.Click("Sign out")
	p.See("Sign in")
	wantAbsent(t, "the storage", p.Eval("JSON.stringify(localStorage)"), "private")
}
