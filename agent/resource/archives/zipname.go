package archives

import (
	"archive/zip"
	"encoding/binary"
	"hash/crc32"
	"strings"
	"unicode/utf8"
)

// unicodePathField identifies the extra field in which Info-ZIP, WinZip and 7-Zip repeat a name in UTF-8.
const unicodePathField = 0x7075

// zipName returns the name of a zip entry in UTF-8.
func zipName(h *zip.FileHeader) string {
	for extra := h.Extra; len(extra) >= 4; {
		id := binary.LittleEndian.Uint16(extra)
		end := min(4+int(binary.LittleEndian.Uint16(extra[2:])), len(extra))
		field := extra[4:end]
		extra = extra[end:]

		// The field has a version, the checksum of the name that it stands for, and the name. A tool that doesn't know
		// the field may have renamed the entry since.
		isUnicodePath := id == unicodePathField && len(field) > 5 && field[0] == 1
		if isUnicodePath && binary.LittleEndian.Uint32(field[1:]) == crc32.ChecksumIEEE([]byte(h.Name)) {
			return string(field[5:])
		}
	}

	return fromCodePage(h.Name)
}

// fromCodePage converts a name from code page 437, the default of the zip format. It keeps a name that is valid UTF-8,
// because many tools write UTF-8 without saying so.
func fromCodePage(name string) string {
	if utf8.ValidString(name) {
		return name
	}

	upperHalf := []rune("ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐" +
		"└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u00a0")
	var out strings.Builder
	for _, b := range []byte(name) {
		if b < utf8.RuneSelf {
			out.WriteByte(b)
		} else {
			out.WriteRune(upperHalf[b-utf8.RuneSelf])
		}
	}

	return out.String()
}
