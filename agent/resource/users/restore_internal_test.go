package users

import (
	"reflect"
	"testing"

	"github.com/muster-hq/muster/agent/sys"
)

func TestDroppedUserGetsNoAccessBack(t *testing.T) {
	old := account{User: sys.User{Shell: "/bin/sh", Gecos: "Eve"}, Groups: []string{"mail", "sudo"}, Shadow: sys.Shadow{Hash: "$6$old"}}
	is := account{User: sys.User{Shell: "/usr/sbin/nologin", Gecos: "gone"}, Groups: []string{"added", "mail"}, Shadow: sys.Shadow{Hash: "!"}}
	want := account{User: sys.User{Shell: is.Shell, Gecos: "Eve"}, Groups: []string{"mail"}, Shadow: sys.Shadow{Hash: "!"}}
	if got := withoutRevoked(old, is); !reflect.DeepEqual(got, want) {
		t.Errorf("the user would be restored to %+v, want %+v", got, want)
	}
}
