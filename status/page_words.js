// This file puts the sentences of the library into an operator's words.
//
// Programs and logs rely on those sentences, so the server sends them as they are. The page replaces whole phrases, and
// never a word alone, because that word may be a user's: a Slurm cluster often has a group that is named after its controller.

/** @type {[RegExp, string][]} */
const phrases = [
  [/\b(new|desired|latest|earlier|another|any|its|their|invalid) spec(?![-\w])/g, "$1 configuration"],
  [/\bthe spec (?=that worked|is another)/g, "the configuration "],
  [/\bspec (?=is of another slot)/g, "the configuration "],
  [/\bthe controller (?=does not run|to run|is closed|is already running|has stopped)/g, "the service "],
  [/\bno controller with the configuration of this pool runs in this process/g, "this process is not in charge of the pool"],
  [/\bthis process has no controller at the moment/g, "this process is not in charge of the cluster at the moment"],
  [/^This process had no controller for/, "This process was not in charge of the cluster for"],
  [/^This process goes on with a new controller, as after a reload/, "The configuration was reloaded"],
  [/^Reaped /, "Removed "],
  [/\breap\]$/, "remove]"], // the name of a rule
];

/** @type {(text: string) => string} */
const inPlainWords = text => phrases.reduce((result, [phrase, plain]) => result.replace(phrase, plain), text);

/** The fields of the server's answers that hold sentences. */
const sentenceFields = new Set(["text", "brief", "summary", "sentence", "warning", "reason", "waitingFor", "failure", "lastError",
  "failedReason", "deleteReason", "haltReason", "message"]);

/** Reads an answer of the server. The log of a machine stays as it is. @type {(r: Response) => Promise<any>} */
async function readAnswer(r) {
  return JSON.parse(await r.text(), function (field, value) {
    const isLog = field === "text" && "attempt" in this;
    return typeof value === "string" && sentenceFields.has(field) && !isLog ? inPlainWords(value) : value;
  });
}
