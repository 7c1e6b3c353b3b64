package resourcetype

import (
	"encoding/json"
	"strings"
	"testing"
)

func decodeContainer(name, attributes string) error {
	if !strings.Contains(attributes, `"image"`) {
		attributes += `, "image": "registry.example.org/shop:1"`
	}

	return Decode(name, json.RawMessage("{"+attributes+"}"), new(Container))
}

func TestContainersAcceptUsualValues(t *testing.T) {
	t.Parallel()
	for _, attributes := range []string{
		`"image": "docker.io/library/nginx"`,
		`"image": "localhost/shop:1.0_rc"`,
		`"image": "mirror:5000/a/b:1@sha256:` + strings.Repeat("0", 64) + `"`,
		`"image": "", "ensure": "absent"`,
		`"ports": ["0.0.0.0:80:8080", "[::1]:53:53/udp", "127.0.0.1:7000-7009:8000-8009/tcp"], "network": "back-end"`,
		`"volumes": ["data:/data", "/etc/shop.conf:/etc/shop.conf:ro,Z", "/:/host:ro,rslave"]`,
		`"command": ["sh", "-c", "a; b\n$c"], "user": "1000:users", "health": "test -e \"$A\""`,
		`"quadlet": ["ReadOnly=true", "[Service]", "MemoryMax=1G", "Environment="], "registryLogin": "a:b:c"`,
	} {
		if err := decodeContainer("shop-1.a", attributes); err != nil {
			t.Errorf("%s: %v", attributes, err)
		}
	}
}

func TestContainersRefuseValuesThatCouldAddLinesOrOptions(t *testing.T) {
	t.Parallel()
	for want, cases := range map[string][]string{
		"image must be a full name": {
			`"image": "nginx"`, `"image": "library/nginx"`, `"image": "--privileged"`, `"image": "a.org/b\nPodmanArgs=x"`,
			`"image": "a.org/b\n"`, `"image": "oci-archive:/tmp/a"`, `"image": "a.org/b%n"`, `"image": "a.org/b@sha256:87"`,
		},
		"bypass the firewall": {
			`"ports": ["80:80"]`, `"ports": ["80"]`, `"ports": [":80:80"]`, `"ports": ["1.2.3:80:80"]`,
			`"ports": ["127.0.0.1::80"]`, `"ports": ["0.0.0.0:70000:80"]`, `"ports": ["0.0.0.0:1-3:1-2"]`,
			`"ports": ["[::1%a]:80:80"]`, `"ports": ["127.0.0.1:80:80,81:81"]`, `"ports": ["127.0.0.1:80:80\n"]`,
		},
		"volumes: ": {
			`"volumes": ["/data"]`, `"volumes": ["./a:/a"]`, `"volumes": ["a.volume:/a"]`, `"volumes": ["/a:/a --privileged"]`,
			`"volumes": ["/a:/a\\"]`, `"volumes": ["%h:/a"]`, `"volumes": ["/a:/a:O,upperdir=/etc"]`, `"volumes": ["/a/../b:/a"]`,
		},
		"network ":         {`"network": "ns:/proc/1/ns/net"`, `"network": "a.network"`, `"network": "-a"`, `"network": "pasta"`},
		"no effect":        {`"network": "host", "ports": ["0.0.0.0:80:80"]`},
		"user must":        {`"user": "a\nb"`, `"user": "-a"`, `"user": "a b"`},
		"command ":         {`"command": ["a", ";", "/bin/reboot"]`, `"command": ["a", ""]`, `"command": ["\u0000"]`},
		"health ":          {`"health": " "`},
		"mount that":       {`"environment": {"A": "hunter2\nB=c"}`, `"environment": {"A": "hunter2\r"}`},
		"not the name":     {`"environment": {"A*": ""}`, `"environment": {"A=B": ""}`},
		"registryLogin":    {`"registryLogin": "hunter2"`, `"registryLogin": "a:hunter2\n"`},
		"startTimeout":     {`"startTimeout": 0`, `"startTimeout": 601`},
		"Muster manages":   {`"quadlet": ["Image=a"]`, `"quadlet": ["PublishPort=80:80"]`},
		"KEY=VALUE":        {`"quadlet": ["Image =a"]`, `"quadlet": ["Label=a\\"]`, `"quadlet": ["Label=a\\ "]`, `"quadlet": ["[Pod]"]`},
		"line break":       {`"quadlet": ["Label=a\nImage=b"]`},
		"never a template": {`"quadlet": ["PodmanArgs=${options}"]`},
	} {
		for _, attributes := range cases {
			err := decodeContainer("shop", attributes)
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s: got %v, want an error with %q and no secret", attributes, err, want)
			}
		}
	}

	for _, name := range []string{"-a", "a b", "a/../b", "a@b", "a\n", "a%n"} {
		if err := decodeContainer(name, `"user": "a"`); err == nil {
			t.Errorf("the name %q was accepted", name)
		}
	}
}
