package fleet

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of searches and suggestions.
const (
	maxSearchWords  = 10
	maxSuggestions  = 50
	hostsForSuggest = 200 // number of hosts whose packages are read for suggestions
)

// search collects the objects that contain all the search words.
type search struct {
	*matcher
	words []string
	found []Placed[*model.SearchResult]
}

// Search finds the organization's hosts, other objects, settings, files and parameters that contain all words of text,
// and returns one page of the results with their total number and the cursor of the next page. It looks at names, IDs,
// file paths, and the Description and Address fields of hosts, but never at values or file contents. Only objects that
// the caller may read are searched. Exact name matches come first, followed by names that start with text. Search
// returns an Invalid error for too many words or too much work.
func (f *Fleet) Search(
	text string, access Access, req PageRequest,
) (results []*model.SearchResult, total int, next string, err error) {
	s := &search{matcher: f.newMatcher(access), words: strings.Fields(strings.ToLower(text))}
	if len(s.words) > maxSearchWords {
		return nil, 0, "", model.Errorf(model.Invalid, "q: specify at most %d words", maxSearchWords)
	}

	for _, h := range s.hosts {
		host := &h.Summary
		if s.matches(host.UUID, host.Name, host.Description, host.Address) {
			s.add(model.SearchResult{Type: "host", Name: host.Name, Path: host.Path, Detail: host.Environment})
		}

		s.addSettings(h.settings, host.Name)
	}

	for _, t := range model.TypesOf(string(model.LevelOrganization)) {
		// Local types hold credentials, which are never searched.
		if t.Local {
			continue
		}

		for _, key := range state.RowKeys(f.view, t.Name, model.ObjectsOf(f.orgID)) {
			row, _ := state.GetRow(f.view, t.Name, key)
			s.addObject(row)
		}
	}

	// Two empty IDs ask about the organization itself.
	if access.Read("", "") {
		s.addSettings(lookup.SettingRows(f.view, f.orgID), lookup.OrganizationName(f.view, f.orgID))
	}

	total = len(s.found)
	results, next = Paginate(s.found, req)
	return results, total, next, s.checkWork()
}

func (s *search) matches(id string, texts ...string) bool {
	for _, word := range s.words {
		inText := slices.ContainsFunc(texts, func(text string) bool {
			return s.spend(len(text)) && strings.Contains(strings.ToLower(text), word)
		})
		if !inText && (len(word) < minIDMatch || !strings.Contains(strings.ToLower(id), word)) {
			return false
		}
	}

	return len(s.words) > 0
}

func (s *search) add(r model.SearchResult) {
	name := strings.ToLower(r.Name)
	text := strings.Join(s.words, " ")
	rank := 4
	if name == text {
		rank = 0
	} else if strings.HasPrefix(name, text) {
		rank = 2
	}

	if strings.Contains(r.Path, "/hosts/") { // Hosts and their settings are numerous, and would bury the rest.
		rank++
	}

	s.found = append(s.found, Placed[*model.SearchResult]{strconv.Itoa(rank) + name, r.Path, &r})
}

// addObject adds the search results for one of the organization's objects: the object itself, its settings, and its
// files and parameters if it has any. It skips objects that the caller cannot read.
func (s *search) addObject(row state.Row) {
	named, ok := row.(interface{ Base() *model.Object })

	// Environments have permissions of their own. For other objects, the empty ID asks about the organization.
	envID := ""
	if env, isEnv := row.(*model.EnvironmentRow); isEnv {
		envID = env.ID
	}

	if !ok || !s.access.Read(envID, "") {
		return
	}

	object := named.Base()
	path := lookup.URLPath(row, s.shared)
	if s.matches(object.ID, object.Name) {
		s.add(model.SearchResult{Type: row.Table(), Name: object.Name, Path: path})
	}

	s.addSettings(lookup.SettingRows(s.shared, object.ID), object.Name)

	// Only applications, platforms and distributions have files and parameters. Those have no ID to match, hence the empty
	// first argument of matches.
	templated, ok := row.(model.TemplatedRow)
	if !ok {
		return
	}

	for _, file := range *templated.FileList() {
		if s.matches("", file.Name, file.Path) {
			s.add(model.SearchResult{
				Type:   "file",
				Name:   file.Name,
				Path:   path + "/files/" + url.PathEscape(file.Name),
				Detail: object.Name,
			})
		}
	}

	for _, p := range *templated.ParameterList() {
		if s.matches("", p.Key, p.Name) {
			s.add(model.SearchResult{
				Type:   "parameter",
				Name:   p.Key,
				Path:   path + "/parameters/" + url.PathEscape(p.Name),
				Detail: object.Name,
			})
		}
	}
}

// addSettings searches the keys of settings. As in lists, secret ones are left out for callers who may not see them.
func (s *search) addSettings(rows []*model.SettingRow, owner string) {
	for _, row := range rows {
		if !s.matches("", row.Name) {
			continue
		}

		if !s.access.Settings(row.Owner, true) {
			if _, err := lookup.GetSetting(s.shared, row.Owner, row.Name, lookup.Show{NoSecret: true}); err != nil {
				continue
			}
		}

		s.add(model.SearchResult{Type: row.Table(), Name: row.Name, Path: lookup.URLPath(row, s.shared), Detail: owner})
	}
}

// Suggest returns completions for the last term of a selector that the user is typing. After "key:" it suggests values,
// after a prefix such as "label." it suggests names, and otherwise it suggests keys. Each suggestion replaces the whole
// last term. Values and names are sorted by the number of readable hosts that have them.
func (f *Fleet) Suggest(text string, access Access) []model.Suggestion {
	m := f.newMatcher(access)
	term := text[strings.LastIndexByte(text, ' ')+1:]

	// Skip leading negations and parentheses. typed ends up as the unfinished word that is being completed.
	typed := strings.TrimLeft(term, "-!(")
	var counts map[string]int
	var suffix string
	var words []string
	if key, values, ok := strings.Cut(typed, ":"); ok {
		typed = values[strings.LastIndexByte(values, ',')+1:]
		counts, words = m.suggestValues(key)
	} else if family, name, ok := strings.Cut(typed, "."); ok && slices.Contains(families(), canonicalKey(family)) {
		typed = name
		suffix = ":"
		counts, words = m.suggestValues(family)
	} else {
		return suggestKeys(term, typed)
	}

	for _, word := range words {
		counts[word] += 0 // Suggest a valid value even if no host has it.
	}

	before := term[:len(term)-len(typed)]
	prefix := strings.ToLower(strings.Trim(typed, `"`))
	var all []model.Suggestion
	for word, count := range counts {
		if strings.HasPrefix(strings.ToLower(word), prefix) && len(word) <= maxText {
			all = append(all, model.Suggestion{Value: before + model.QuoteWord(word) + suffix, Count: count})
		}
	}

	slices.SortFunc(all, func(a, b model.Suggestion) int {
		return cmp.Or(b.Count-a.Count, strings.Compare(a.Value, b.Value))
	})
	return all[:min(len(all), maxSuggestions)]
}

func suggestKeys(term, typed string) (all []model.Suggestion) {
	for _, key := range append(plainKeys(), families()...) {
		end := ":"
		if slices.Contains(families(), key) {
			end = "."
		}

		if rest, ok := strings.CutPrefix(key, typed); ok {
			all = append(all, model.Suggestion{Value: term + rest + end})
		}
	}

	return all
}

// suggestValues returns the values of a key that hosts have, and other possible ones.
func (m *matcher) suggestValues(key string) (counts map[string]int, others []string) {
	m.access.Secrets = func(string, string) bool { return false } // Suggestions must never show secrets.
	f, err := m.field(key)
	switch {
	case canonicalKey(key) == keyRole:
		others = objectNames[model.RoleRow](m, nil)
	case err != nil:
	case f.key == keyFact:
		others = m.knownNames(keyFact)
	case f.key == keyPackage:
		m.hosts = m.hosts[:min(len(m.hosts), hostsForSuggest)]
		others = m.distinct(f.values)
	case f.choices != nil:
		return m.count(f.values, m.hosts), f.choices()
	default:
		return m.count(f.values, m.hosts), nil
	}

	return map[string]int{}, others
}
