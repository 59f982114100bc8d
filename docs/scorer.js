// The order of the search's results: Sphinx's usual weights, but guides come before internals.
var Scorer = {
  score: ([page, , , , score]) =>
    score + (page.startsWith("guides/") ? 1 : 0) - (page.startsWith("internals/") ? 1 : 0),
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
};
