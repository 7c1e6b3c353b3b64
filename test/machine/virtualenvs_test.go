//go:build lab

package machine

import "testing"

func shopInVirtualenv(t *testing.T, path string) builtShop {
	build := `virtualenvs: [{path: "` + path + `", owner: shop, requirements: /srv/shop/requirements.txt}]`
	return builtShop{startWithPython(t), path, "", build}
}

func TestReleaseIsBuiltInAVirtualenv(t *testing.T) {
	s := shopInVirtualenv(t, "/opt/shop")
	s.sh("mv /usr/lib/python3.11/ensurepip /opt") // python3-venv provides it
	s.failsOnHost(s.release("v1"), "python3 can't create a virtualenv: add the package python3-venv")
	s.sh("mv /opt/ensurepip /usr/lib/python3.11")
	s.testReleases()
	s.expect("find /opt/shop -name cart.py -o -name tax.py | xargs stat -c %U", "shop")

	run := s.sh(shopRun)
	s.sh("rm -r /opt/shop/lib/*/*/tax*")
	s.contains(s.waitDrift(1), "tax-1.0 is missing")
	s.muster("drift", "reapply", host)
	s.waitDrift(0)
	if s.sh(shopRun) == run {
		t.Error("the service was not restarted after the rebuild")
	}

	s.testUninstallation()
	s.expect("find /opt -maxdepth 1 -name '*shop*'", "")
}

func TestReleaseIsBuiltInAVirtualenvForEachVersion(t *testing.T) {
	s := shopInVirtualenv(t, "/opt/shop-${version}")
	s.testReleases()
	s.expect("find /opt -maxdepth 1 -name '*shop*'", "/opt/shop-v2")
}
