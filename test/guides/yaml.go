package guides

import (
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// mergeYAML adds the keys of part to the document whole, as a reader would in an editor. Mappings are merged, and all
// other values are replaced.
func mergeYAML(whole, part string) (string, error) {
	var target, source yaml.Node
	if err := yaml.Unmarshal([]byte(whole), &target); err != nil {
		return "", err
	}

	if err := yaml.Unmarshal([]byte(part), &source); err != nil {
		return "", err
	}

	if len(target.Content) == 0 || len(source.Content) == 0 {
		return "", errors.New("the file or the block is empty")
	}

	mergeNode(target.Content[0], source.Content[0])

	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(&target); err != nil {
		return "", err
	}

	return text.String(), nil
}

func mergeNode(target, source *yaml.Node) {
	// A mapping with a tag, such as !setting, is one value.
	if target.Tag != "!!map" || source.Tag != "!!map" {
		*target = *source
		return
	}

	values := map[string]*yaml.Node{}
	for pair := range slices.Chunk(target.Content, 2) {
		values[pair[0].Value] = pair[1]
	}

	for pair := range slices.Chunk(source.Content, 2) {
		if old, ok := values[pair[0].Value]; ok {
			mergeNode(old, pair[1])
		} else {
			target.Content = append(target.Content, pair...)
		}
	}
}
