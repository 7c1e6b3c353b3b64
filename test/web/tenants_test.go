//go:build lab

package web

import "testing"

func TestSuspensionShowsItsReasonAndUsageIsDownloaded(t *testing.T) {
	s := lab.Organization(t, "Overdue")
	s.Do("POST", "{O}/environments/Production/hosts/", `{"name": "web1"}`)
	s.WaitFor("{O}/usage/", `"peakHosts":1`)
	member := s.NewUser("debtor", "{O}/groups/admin").Open("{O}/quota")
	member.Allow("403")
	member.See("Host-hours")

	p := s.Open("/organizations?q=Overdue")
	p.Allow("403")
	p.See("Peak storage")
	p.Eval(`(URL.createObjectURL = (blob) => (blob.text().then((text) => (window.saved = text)), "#"), HTMLAnchorElement.prototype.click = () => {}, true)`)
	p.Click("Download CSV")
	p.Wait(`/^day,organization,.*,Overdue,\w+,false,\d+,1,0,/s.test(window.saved)`)
	p.Click("Actions for Overdue")
	p.Click("Suspend")
	p.Fill("Reason", "Invoice 7 is overdue")
	submit(p)
	p.See("Suspended: Invoice 7 is overdue")
	inspect(p, "usage")

	member.See("Overdue is suspended", "Invoice 7 is overdue")
	member.Go("/")
	member.See("Overdue is suspended", "Invoice 7 is overdue")
	inspect(member, "suspended")
	p.Click("Actions for Overdue")
	p.Click("Resume")
	submit(p)
	member.Gone("Invoice 7")
	member.See("Overview")
}
