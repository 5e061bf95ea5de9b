// This file has the reasons that a keeper, a pool, a scaler or a manager gives.

package wait
