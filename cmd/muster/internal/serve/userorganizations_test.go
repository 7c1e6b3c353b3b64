package serve

import (
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

func TestUserQuotaReplacesOnlyTheLimitsThatItNames(t *testing.T) {
	c, err := loaded(t, "name: n1\nuser-organizations: 2\nuser-quota: hosts=25, mailsPerDay=0\n")
	if err != nil {
		t.Fatal(err)
	}

	want := model.DefaultUserQuota()
	want.Hosts = 25
	want.MailsPerDay = 0
	if policy, err := c.userOrganizations(); err != nil || policy.Limit != 2 || policy.Quota != want {
		t.Errorf("got %+v, %v", policy, err)
	}
}

func TestInvalidUserQuotaIsRefused(t *testing.T) {
	for value, want := range map[string]string{
		"host=25":    "NAME is one of applications, bytes,",
		"hosts":      "NAME=NUMBER",
		"bytes=1GiB": "NAME=NUMBER",
		"hosts=-1":   "hosts: specify a number from 0",
	} {
		if _, err := loaded(t, "name: n1\n", "--user-quota", value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", value, err)
		}
	}
}

func TestPlatformsOfAUserOrganizationReachOnlyPublicAddresses(t *testing.T) {
	c := config{PlatformAllow: "10.1.0.0/16, local, pxe, program.lxd, shop=local"}
	if reach := c.reachOf(&model.OrganizationRow{Name: "shop", CreatorID: "ANNA"}); !reflect.DeepEqual(reach, drivers.Reach{}) {
		t.Errorf("got %+v", reach)
	}
}
