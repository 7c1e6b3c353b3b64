package fleetseed

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

const syllables = "acl apt attr audit bind blk cap crypt curl dbus edit elf expat ffi font gcc gdbm glib gmp gnu " +
	"gpg icu idn jpeg json kmod krb " +
	"ldap lzma magic mount net nss pam pcre perl png proc py read sasl sec sql ssh ssl sys tiff udev uuid xml yaml zstd"

// words returns a source of names and numbers that is the same for the same seed.
func words(seed int) (*rand.Rand, func() string) {
	r := rand.New(rand.NewPCG(uint64(seed), 1))
	parts := strings.Fields(syllables)
	return r, func() string { return parts[r.IntN(len(parts))] + parts[r.IntN(len(parts))] }
}

// packagesOf returns the 600 to 1,500 packages of a host after some weeks. Five are its own, and eight get an upgrade
// each week.
func packagesOf(host, week int) []byte {
	r, word := words(0)
	count := 600 + host*37%900
	upgrades := make([]int, count)
	for n := range 8 * week {
		upgrades[(host+n*131)%count]++
	}

	out := fmt.Appendf(nil, `{"openssl":"3.0.%d-1"`, host%20)
	for n, upgraded := range upgrades {
		name := "lib" + word() + strconv.Itoa(n)
		if n < 5 {
			name = Name(host) + "-" + name
		}

		out = fmt.Appendf(out, `,"%s":"%d.%d.%d-%d+deb12u%d"`, name, r.IntN(4), r.IntN(40), r.IntN(12), 1+r.IntN(5), upgraded)
	}

	return append(out, '}')
}

// facterOf returns about 12 KB of JSON that resembles Facter's output. A tenth of the keys are unique to the host, and
// a tenth of the values change each day.
func facterOf(host, day int) []byte {
	_, word := words(0)
	own, _ := words(1 + host)
	counters, _ := words(-1 - host*1000 - day)
	out := []byte(`{"hostname":"` + Name(host) + `"`)
	for n := range 320 {
		out = strconv.AppendInt(append(append(append(out, `,"`...), word()...), '_'), int64(n), 10)
		switch n % 10 {
		case 0:
			out = strconv.AppendUint(append(out, "_veth"...), uint64(own.Uint32()), 16)
			out = strconv.AppendUint(append(out, `":"`...), own.Uint64(), 16)
		case 1:
			out = strconv.AppendUint(append(out, `_bytes":"`...), uint64(counters.Uint32()), 10)
		default:
			out = append(append(append(append(out, `":"/usr/`...), word()...), '/'), word()...)
		}

		out = append(out, '"')
	}

	return append(out, '}')
}

// factsOf returns the facts of a host.
func factsOf(host int) []byte {
	return model.ToJSON(map[string]any{
		"hostname":  Name(host),
		"os":        "debian",
		"osVersion": strconv.Itoa(12 + host%2),
		"cpus":      2 << (host % 3),
		"address":   fmt.Sprintf("10.0.%d.%d", host/250, 1+host%250),
	})
}

// templateOf returns 2 KB of settings, which are the same for the same seed.
func templateOf(seed int) (text string) {
	for r, word := words(seed); len(text) < 2000; {
		text += fmt.Sprintf("%s_%s = %d\n", word(), word(), r.IntN(10_000))
	}

	return text
}
