export { formatAddress, parseAddress } from "./addresses.js";
export type { Attempt } from "./attempts.js";
export { buildBundle, clientLeg, makeBinding, operation, type BundleRequest, type LegRequest } from "./builder.js";
export { bundleId, requiredSigners, signBundle } from "./bundle.js";
export type { Access, Argument, Bundle, Condition, Leg, Operation, Reference } from "./bundle.js";
export { Client, type ClientOptions } from "./client.js";
export type { StateValue } from "./codec.js";
export { seedToAccount, type Account } from "./crypto.js";
export type { Publication } from "./data.js";
export {
  encryptBundle,
  encryptEvmBundle,
  verifyCommittees,
  type Committee,
  type EncryptedBundle,
} from "./encryption.js";
export {
  DecryptionError,
  DroppedError,
  ForkError,
  MalformedError,
  NotFinalError,
  OutdatedGenesisError,
  RpcError,
  SimulationError,
} from "./errors.js";
export { TransportError, TrustExpiredError, UnknownEpochError, VerificationError } from "./errors.js";
export { verifyEvidence } from "./evidence.js";
export { signEvmBundle, type EvmBundle, type EvmCondition, type EvmLeg } from "./evm.js";
export { decodeGenesis, type Genesis, type Rollup } from "./genesis.js";
export type { ItemIdentity, SignedBundle } from "./item.js";
export { balanceKey, reserveKey } from "./keys.js";
export { LightClient, type LightClientOptions } from "./light.js";
export type { SendOptions, TransactionRequest } from "./preparation.js";
export { disclose, seal, type SealedTransaction } from "./private.js";
export { verifyReceipt, type Inclusion, type Outcome, type Receipt } from "./receipts.js";
export type { BundleOutcome, LegOutcome } from "./reports.js";
export { verifyProof, type ProofKind, type ProofRequest, type Proven } from "./requests.js";
export { verifyState, type ProvenState, type StateQuery } from "./state.js";
export { BlockVerifier, type FinalBlock } from "./stream.js";
export { WalletBundles, walletBundlesAbi } from "./wallet.js";
export type { SignedWalletBundle, Wallet, WalletBundle, WalletBundleOptions, WalletCall } from "./wallet.js";
export { buildWrapper, type Message, type WrappedLeg, type WrapperRequest } from "./wrapper.js";
