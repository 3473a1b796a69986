// Lets readers search with whole questions. The theme matches each word as a prefix, so "a" and "do" would match most
// headings. The theme has no setting for this, so the query is changed on its way to the search worker.

const QUERY = 2; // the type of the theme's message
const FILLERS = new Set(
  `a an and are as at be can do does for from get have how i if in is it my need of on or out run set should the to up
  use we what when where which why with without you`.split(/\s+/),
);

/** Drops filler words, and the "s" of a plural, so that the prefix matches both forms. */
function keywordsOf(query) {
  const words = query.replaceAll("?", " ").split(/\s+/).filter((word) => word && !FILLERS.has(word.toLowerCase()));
  return words.map((word) => word.replace(/^([a-z]{3,}[^s])s$/i, "$1")).join(" ") || query;
}

const postMessageAsIs = Worker.prototype.postMessage;
Worker.prototype.postMessage = function (message, ...rest) {
  const isQuery = message?.type === QUERY && typeof message.data === "string";
  postMessageAsIs.call(this, isQuery ? { ...message, data: keywordsOf(message.data) } : message, ...rest);
};
