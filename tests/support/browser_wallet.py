"""An EIP-1193 provider that passes a page's requests to the function that a test exposes as `askWallet`."""

PROVIDER = """
window.ethereum = {
  on() {},
  async request(request) {
    const { result, error } = await window.askWallet(request);
    if (error) throw Object.assign(new Error(error.message), error);
    return result;
  },
};
"""
