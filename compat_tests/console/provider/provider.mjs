// A certified OpenID provider on 127.0.0.1, at which any password is right: `node provider.mjs PORT REDIRECT_URL`.
// As the standard asks, names and groups are only in UserInfo, and not in the ID token.

import Provider from "oidc-provider";

const [port, redirect] = process.argv.slice(2);
const GROUPS = { ann: ["staff", "operators"], bob: ["staff"], eve: ["visitors"] };

const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id: "sprawl", client_secret: "a+b/c=d~e%f", redirect_uris: [redirect] }],
  claims: { openid: ["sub"], profile: ["preferred_username", "groups"] },
  findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, preferred_username: `${id}.b`, groups: GROUPS[id] }) }),
});
provider.use(async (context, next) => {
  await next();
  if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/g, ""); // fonts of other sites
});
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));
